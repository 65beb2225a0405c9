/** Entry of the thread that connects to a life socket, while the thread that asks stands still. */
import { connect } from 'node:net'
import { workerData } from 'node:worker_threads'
import { PROBE_ANSWERS, type ProbeData } from './life-socket.ts'

/** No process listens at the socket, or its process has removed it. */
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
