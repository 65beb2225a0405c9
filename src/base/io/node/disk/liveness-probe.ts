/**
 * The entry point of a worker thread that checks whether another process is alive, by connecting to a Unix
 * socket on which that process listens. The thread that started the worker blocks until the result is in
 * shared memory.
 */
import { connect } from 'node:net'
import { workerData } from 'node:worker_threads'
import { PROBE_RESULTS, type ProbeData } from './liveness-socket.ts'

/**
 * Error codes that mean that the socket's process is dead: nothing listens on the socket, or it was removed.
 */
const DEAD_ERROR_CODES = ['ECONNREFUSED', 'ENOENT']

const { path, result } = workerData as ProbeData
const report = (outcome: number): void => {
  Atomics.store(result, 0, outcome)
  Atomics.notify(result, 0)
  socket.destroy()
}

const socket = connect({ path })
socket.on('connect', () => report(PROBE_RESULTS.alive))
socket.on('error', ({ code }: NodeJS.ErrnoException) =>
  report(DEAD_ERROR_CODES.includes(code ?? '') ? PROBE_RESULTS.dead : PROBE_RESULTS.alive),
)
