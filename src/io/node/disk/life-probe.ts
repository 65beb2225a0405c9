/** Worker entry point that connects to a liveness socket while the calling thread blocks on the result. */
import { connect } from 'node:net'
import { workerData } from 'node:worker_threads'
import { PROBE_ANSWERS, type ProbeData } from './life-socket.ts'

/** Error codes that mean that the holder is dead: nothing listens on the socket, or it was removed. */
const GONE = ['ECONNREFUSED', 'ENOENT']

const { path, answer } = workerData as ProbeData
const tell = (said: number): void => {
  Atomics.store(answer, 0, said)
  Atomics.notify(answer, 0)
  socket.destroy()
}
const socket = connect({ path })
socket.on('connect', () => tell(PROBE_ANSWERS.alive))
socket.on('error', ({ code }: NodeJS.ErrnoException) =>
  tell(GONE.includes(code ?? '') ? PROBE_ANSWERS.gone : PROBE_ANSWERS.alive),
)
