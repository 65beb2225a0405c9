/** Runs HAProxy as a plain round-robin load balancer: each request goes to the next server that is up. */
import { spawn } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { freePort } from './free-port.ts'
import { waitFor } from './wait.ts'

/** @param readyPath a path to check every second. Without it, a server is up while it accepts connections. */
export async function startHaproxy(
  urls: readonly string[],
  dir: string,
  readyPath?: string,
): Promise<Disposable & { readonly url: string }> {
  const address = `127.0.0.1:${await freePort()}`
  const file = join(dir, `haproxy-${address}.cfg`)
  const lines = [
    ...['global', `maxconn ${readyPath === undefined ? 400 : 4_000}`, 'nbthread 1'],
    ...['listen rpc', `bind ${address}`, 'mode http', 'balance roundrobin', 'option redispatch 1'],
    ...['timeout connect 5s', 'timeout client 60s', 'timeout server 60s'],
    ...(readyPath === undefined
      ? []
      : [`option httpchk GET ${readyPath}`, 'timeout check 5s', 'default-server inter 1s fall 2']),
    ...urls.map((url, i) => `server s${i} ${new URL(url).host} check`),
  ]
  writeFileSync(file, `${lines.join('\n')}\n`)
  const child = spawn('haproxy', ['-db', '-q', '-f', file], { stdio: ['ignore', 'ignore', 'inherit'] })
  const stop = (): void => void child.kill('SIGKILL')
  process.once('exit', stop)
  const url = `http://${address}`
  await waitFor('HAProxy', 30_000, () => fetch(url))
  return { url, [Symbol.dispose]: stop }
}
