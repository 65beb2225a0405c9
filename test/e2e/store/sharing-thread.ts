/**
 * Worker thread that takes shared views as an RPC thread does, until it is stopped. It fails if a
 * view is older than a commit that another thread has already served.
 */
import { workerData } from 'node:worker_threads'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createSharedStatus } from '#store/progress/shared-status.ts'
import { createSharedViews } from '#replica/rpc/view/shared-view.ts'
import { openCounting } from './counting-chain.ts'

/**
 * `cells` holds the stop flag, the number of commits seen, and the last commit that another thread has
 * served.
 */
const { path, sharedStatus, cells } = workerData as {
  path: string
  sharedStatus: SharedArrayBuffer
  cells: Int32Array
}
const { store } = openCounting(path, 'reader')
const views = createSharedViews(store, {
  sharedStatus: createSharedStatus(sharedStatus),
  clock: createClock(),
})
let last = 0
while (Atomics.load(cells, 0) === 0) {
  const shown = Atomics.load(cells, 2)
  const storeView = views.acquire()
  if (storeView.sequence < shown)
    throw new Error(`commit ${storeView.sequence} is shown after commit ${shown}`)
  if (storeView.sequence > last) Atomics.add(cells, 1, 1)
  last = storeView.sequence
  storeView.release()
}
views.releaseIdle()
