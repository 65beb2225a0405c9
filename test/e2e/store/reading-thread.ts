/**
 * Worker thread that opens views until it is stopped, and checks each one in full. It counts the distinct
 * commits in the shared array.
 */
import { workerData } from 'node:worker_threads'
import { checkConsistent, openCounting } from './counting-chain.ts'

const { path, shared } = workerData as { path: string; shared: Int32Array }
const { store } = openCounting(path, 'reader')
let last = 0
while (Atomics.load(shared, 0) === 0) {
  const storeView = store.view()
  checkConsistent(storeView)
  if (storeView.sequence < last) throw new Error('a later view shows an earlier commit')
  if (storeView.sequence > last) Atomics.add(shared, 1, 1)
  last = storeView.sequence
  storeView.release()
}
