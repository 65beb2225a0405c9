/** Runs HAProxy as a plain round-robin load balancer: each request goes to the next server that is up. */
import { spawn } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { freePort } from './free-port.ts'
import { waitFor } from './wait.ts'

export async function startHaproxy(
  urls: readonly string[],
  dir: string,
): Promise<Disposable & { readonly url: string }> {
  const address = `127.0.0.1:${await freePort()}`
  const file = join(dir, `haproxy-${address}.cfg`)
  const lines = [
    ...['global', 'maxconn 400', 'nbthread 1'],
    ...['listen rpc', `bind ${address}`, 'mode http', 'balance roundrobin', 'option redispatch 1'],
    ...['timeout connect 5s', 'timeout client 60s', 'timeout server 60s'],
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
