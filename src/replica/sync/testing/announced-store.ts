/**
 * A store wrapper for tests. Before each commit, the applier must raise the commit's sequence number in the
 * status that it shares with the RPC threads, or they would keep reading the previous view. The wrapper
 * asserts that it does.
 */
import { assert } from '#base/lib/assert.ts'
import type { Store } from '#store/store.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'

export function announcedStore(store: Store, sharedStatus: SharedStatus): Store {
  const check = (): void => {
    const storeView = store.view()
    storeView.release()
    assert(sharedStatus.sequence() > storeView.sequence, 'the shared sequence is raised before the commit')
  }

  return {
    ...store,
    commit(change, space) {
      check()
      return store.commit(change, space)
    },
    bulk(bytesMax) {
      const bulk = store.bulk(bytesMax)
      return {
        last: () => bulk.last(),
        add: (block) => bulk.add(block),
        isFull: () => bulk.isFull(),
        verifyRoot: () => bulk.verifyRoot(),
        finish(change) {
          check()
          return bulk.finish(change)
        },
      }
    },
  }
}
