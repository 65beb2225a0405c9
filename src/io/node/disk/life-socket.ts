/**
 * A socket in a folder that tells whether its process lives, across containers: the kernel answers for a process that is busy or stopped,
 * and refuses once it is gone. Paths go through an open folder, because the path of a socket has at most 107 bytes.
 */
import { closeSync, openSync, rmSync } from 'node:fs'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { Worker } from 'node:worker_threads'

/** The thread starts within some tens of milliseconds; a machine under load takes longer. */
const PROBE_MS = 10_000

export const PROBE_ANSWERS = { none: 0, gone: 1, alive: 2 } as const

export interface ProbeData {
  readonly path: string
  readonly answer: Int32Array
}

/** Returns a function that closes the socket, or undefined if the volume does not support sockets. */
export function openLifeSocket(folder: string, name: string): (() => void) | undefined {
  const opened = openSync(folder, 'r')
  const server = createServer((socket) => socket.destroy())
  server.on('error', () => {}) // seen below
  // Node binds a path before `listen` returns.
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

/** Whether a process listens there. One that cannot be asked counts as alive. Blocks this thread; another one connects. */
export function isSocketAlive(folder: string, name: string): boolean {
  const opened = openSync(folder, 'r')
  const answer = new Int32Array(new SharedArrayBuffer(4))
  const workerData: ProbeData = { path: pathThrough(opened, name), answer }
  const probe = new Worker(new URL('./life-probe.ts', import.meta.url), { workerData })
  probe.unref()
  probe.on('error', () => {}) // no answer: alive
  Atomics.wait(answer, 0, PROBE_ANSWERS.none, PROBE_MS)
  closeSync(opened)
  return answer[0] !== PROBE_ANSWERS.gone
}

function pathThrough(folder: number, name: string): string {
  return `/proc/self/fd/${folder}/${name}`
}
