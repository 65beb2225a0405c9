/**
 * A Unix socket that shows whether its process is alive, even across containers. The kernel accepts
 * connections for a busy or stopped process, and refuses them once the process has exited.
 *
 * A socket path is limited to 107 bytes, so the socket is addressed through a file descriptor of its
 * directory.
 */
import { closeSync, openSync, rmSync } from 'node:fs'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { Worker } from 'node:worker_threads'

/** Timeout of a probe. The worker starts within tens of milliseconds, or longer on a loaded machine. */
const PROBE_MS = 10_000

export const PROBE_RESULTS = { none: 0, dead: 1, alive: 2 } as const

/** The input of the worker in liveness-probe.ts. */
export interface ProbeData {
  readonly path: string
  /** Shared memory in which the worker stores one of `PROBE_RESULTS`. */
  readonly result: Int32Array
}

/**
 * Listens on the socket `name` in `folder`. Returns a function that closes the socket, or undefined if the
 * volume does not support sockets.
 */
export function openLivenessSocket(folder: string, name: string): (() => void) | undefined {
  const opened = openSync(folder, 'r')
  const server = createServer((socket) => socket.destroy())
  server.on('error', () => {}) // checked through `listening` below
  // Node binds a Unix socket before `listen` returns, so `listening` is already valid below.
  server.listen({ path: pathThrough(opened, name) }).unref()

  const close = (): void => {
    server.close()
    closeSync(opened)
    rmSync(join(folder, name), { force: true })
  }
  if (server.listening) return close

  closeSync(opened)
  return undefined
}

/**
 * Returns true if a process listens on the socket, or if the probe is inconclusive. Blocks this thread while
 * a worker connects.
 */
export function isSocketAlive(folder: string, name: string): boolean {
  const opened = openSync(folder, 'r')
  const result = new Int32Array(new SharedArrayBuffer(4))
  const workerData: ProbeData = { path: pathThrough(opened, name), result }

  const probe = new Worker(new URL('./liveness-probe.ts', import.meta.url), { workerData })
  probe.unref()
  probe.on('error', () => {}) // no result counts as alive

  Atomics.wait(result, 0, PROBE_RESULTS.none, PROBE_MS)
  closeSync(opened)
  return result[0] !== PROBE_RESULTS.dead
}

/** Returns a short path to `name` in the directory that is open as the file descriptor `folder`. */
function pathThrough(folder: number, name: string): string {
  return `/proc/self/fd/${folder}/${name}`
}
