/** Looks for the user's execution client before a dev cluster starts. Its roles would wait for one for ever. */
import { once } from 'node:events'
import { statSync } from 'node:fs'
import { connect, type NetConnectOpts } from 'node:net'
import { Fault, messageOf } from '#lib/fault.ts'

const CONNECT_MS_MAX = 5_000
const IPC = 'ipc:'
const DEFAULT_PORTS: Readonly<Record<string, number>> = { 'http:': 80, 'ws:': 80, 'https:': 443, 'wss:': 443 }

/** An address of an unknown form passes, because a master explains the forms. @throws Fault options/invalid */
export async function requireClient(address: string): Promise<void> {
  if (address.startsWith(IPC)) {
    const path = address.slice(IPC.length)
    const remedy = 'start the client, and give the path that it logs ("IPC endpoint opened")'
    if (!isSocket(path)) throw new Fault('options/invalid', `there is no socket ${path}: ${remedy}`)
    return reach({ path }, path)
  }
  const url = URL.parse(address)
  const defaultPort = DEFAULT_PORTS[url?.protocol ?? '']
  if (url === null || defaultPort === undefined) return
  const host = url.hostname.replaceAll(/[[\]]/g, '')
  // The rest of the address may hold a key.
  await reach({ host, port: url.port === '' ? defaultPort : Number(url.port) }, url.host)
}

/** True also for a path that this user may not see. The connection then tells that. */
function isSocket(path: string): boolean {
  try {
    return statSync(path).isSocket()
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EACCES'
  }
}

async function reach(place: NetConnectOpts, shown: string): Promise<void> {
  const socket = connect(place)
  try {
    await once(socket, 'connect', { signal: AbortSignal.timeout(CONNECT_MS_MAX) })
  } catch (cause) {
    const { code = messageOf(cause) } = cause as NodeJS.ErrnoException
    const message =
      code === 'EACCES'
        ? `this user may not open ${shown}: run the command as the client's user`
        : `no client answers at ${shown} (${code === 'ABORT_ERR' ? 'timeout' : code}): start it, or correct --client`
    throw new Fault('options/invalid', message, {}, { cause })
  } finally {
    socket.destroy()
  }
}
