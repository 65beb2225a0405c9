/**
 * Worker thread that opens views until it is stopped, and reports each head. It fails if a servable head
 * is not one of `ends`.
 */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { parentPort, workerData } from 'node:worker_threads'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { openStore } from '#store/open-store.ts'
import { stored } from '#store/testing/stored.ts'

const { path, ends, stop } = workerData as { path: string; ends: readonly string[]; stop: Int32Array }
const kv = openLmdb({ path, mode: 'reader', durable: false })
const store = openStore(kv, { compress: stored })
let last = ''
while (Atomics.load(stop, 0) === 0) {
  const storeView = store.view()
  const { head } = storeView.heads
  const isServed = storeView.catchingUpTo === undefined
  storeView.release()
  if (!isServed || head.hash === last) continue
  assert.ok(
    ends.includes(head.hash),
    `a reader saw block ${head.number} in the middle of a multi-transaction commit`,
  )
  last = head.hash
  parentPort?.postMessage(last)
}
await kv.close()
