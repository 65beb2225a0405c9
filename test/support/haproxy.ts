/** Runs HAProxy as a round-robin load balancer: each request goes to the next server that is up. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { freePort } from './free-port.ts'
import { ServerProcess } from './server-process.ts'

export interface HaproxyOptions {
  /** A path to check every second. Without it, a server is up while it accepts connections. */
  readonly readyPath?: string
  /** Further lines of the `listen` section, which override the others. */
  readonly settings?: readonly string[]
  /** Further words of each `server` line. */
  readonly serverSettings?: readonly string[]
}

export async function startHaproxy(
  urls: readonly string[],
  dir: string,
  { readyPath, settings = [], serverSettings = [] }: HaproxyOptions = {},
): Promise<ServerProcess & { readonly url: string }> {
  const address = `127.0.0.1:${await freePort()}`
  const path = join(dir, `haproxy-${address}`)
  const lines = [
    ...['global', `maxconn ${readyPath === undefined ? 400 : 4_000}`, 'nbthread 1'],
    ...['listen rpc', `bind ${address}`, 'mode http', 'balance roundrobin', 'option redispatch 1'],
    ...['timeout connect 5s', 'timeout client 60s', 'timeout server 60s'],
    ...(readyPath === undefined
      ? []
      : [`option httpchk GET ${readyPath}`, 'timeout check 5s', 'default-server inter 1s fall 2']),
    ...settings,
    ...urls.map((url, i) => `server s${i} ${new URL(url).host} check ${serverSettings[i] ?? ''}`),
  ]
  writeFileSync(`${path}.cfg`, `${lines.join('\n')}\n`)
  const url = `http://${address}`
  const haproxy = new ServerProcess(['haproxy', '-db', '-f', `${path}.cfg`], `${path}.log`, () => fetch(url))
  return Object.assign(await haproxy.start(), { url })
}
