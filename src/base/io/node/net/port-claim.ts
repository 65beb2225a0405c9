/**
 * Claims a port on which several threads of one process will listen. They bind it with `reusePort`, which
 * would also succeed if another Drover process were listening there in the same way. So the claim first takes
 * a lock file, and checks that the port is free by binding it without that option. A further bind, with the
 * option, shows whether the system supports it.
 */
import { statSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { LockHeldError, lockFile } from '#base/io/node/disk/directory-lock.ts'
import { Fault } from '#base/lib/fault.ts'
import { addressInUse, listenFault } from './listen-fault.ts'

export interface PortClaim {
  /** The actual port, if 0 was requested. */
  readonly port: number
  /** True if several sockets can listen on the port (SO_REUSEPORT). */
  readonly canShare: boolean
  /** Releases the claim, so that other processes can use the port. */
  release(): void
}

/**
 * Claims a port. It is free when this returns, and no other Drover process can claim it until it is released.
 *
 * @throws Fault net/port-in-use, net/listen-failed
 */
export async function claimPort(host: string, wanted: number): Promise<PortClaim> {
  const port = await tryListen(host, wanted, false)
  const release = lockPort(host, port)

  try {
    // Bind the port again, because another process may have taken it before this one had the lock.
    await tryListen(host, port, false)
    return { port, release, canShare: await canShare(host, port) }
  } catch (cause) {
    release()
    throw cause
  }
}

/**
 * Takes the lock file of a port, and returns a function that releases it. There is one lock per user and
 * network namespace, because the OS shares a port only within those.
 */
function lockPort(host: string, port: number): () => void {
  // Name the lock by namespace and numeric user ID, because a container may run as a user without a name.
  const network = statSync('/proc/self/ns/net', { throwIfNoEntry: false })?.ino ?? 0
  const name = `drover-${process.geteuid?.() ?? 'own'}-${network}-${host.replaceAll(/[^\w.-]/g, '_')}-${port}.lock`

  try {
    return lockFile(join(tmpdir(), name))
  } catch (cause) {
    if (!(cause instanceof LockHeldError)) throw cause
    throw addressInUse(cause, `${host}:${port}`, 'replica')
  }
}

async function canShare(host: string, port: number): Promise<boolean> {
  try {
    await tryListen(host, port, true)
    return true
  } catch (error) {
    if (error instanceof Fault && error.code === 'net/listen-failed') return false
    throw error
  }
}

/** Binds the port briefly and returns its number. */
async function tryListen(host: string, port: number, reusePort: boolean): Promise<number> {
  const { promise, resolve, reject } = Promise.withResolvers<void>()
  const server = createServer((socket) => socket.destroy())
  server.once('error', reject)
  server.listen({ host, port, reusePort }, resolve)
  try {
    await promise
  } catch (cause) {
    throw listenFault(cause, `${host}:${port}`, 'replica')
  }

  const address = server.address()
  const closed = Promise.withResolvers<void>()
  server.close(() => closed.resolve())
  await closed.promise
  return typeof address === 'object' && address !== null ? address.port : port
}
