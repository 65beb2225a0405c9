/**
 * Checker for P1 (exact) on state that replicas fetch on demand. Everything in a replica's base store must
 * equal the state at the feed's start block, because keys that changed later are in the main store. A value
 * from any other block would stay wrong forever.
 */
import { noCompression } from '#sim/storage/no-compression.ts'
import { openReadonlyBaseStore } from '#store/base-state/base.ts'
import { openStore } from '#store/open-store.ts'
import type { StoreView } from '#store/store-view.ts'
import { baseView } from '#store/testing/base-view.ts'
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { stateAvailabilityOf } from '#sim/expected/state-availability.ts'
import { isStateQuery, resolveSelector, type StateQuery, expectedValue } from '#sim/expected/state-query.ts'
import { stateDifference } from '#sim/expected/state-difference.ts'
import type { ResponseItem } from '#sim/user/exchange.ts'
import type { Checker, CheckerDeps } from './checker.ts'

export interface FetchedStateChecker extends Checker {
  /**
   * Returns the number of results for state that no block on the feed had changed. Such state came from a
   * node or from the base store.
   */
  reads(): number
}

export function createFetchedStateChecker(deps: CheckerDeps): FetchedStateChecker {
  const { world, consensus, cluster } = deps
  const availability = stateAvailabilityOf(deps)
  let reads = 0
  for (const { process, disk, base } of cluster.replicas)
    base.onCommit(() => {
      const storeView = openStore(disk.kv, { compress: noCompression }).view()
      const first = startBlockOfStore(storeView, consensus.block)
      storeView.release()
      if (first === undefined) return
      const reader = openReadonlyBaseStore(base.kv).reader(first.hash)
      const difference = stateDifference(baseView(reader), first.model, first.model)
      reader.release()
      if (difference !== undefined)
        world.violate('P1', `${process.name} has incorrect state in its base store: ${difference}`)
    })
  return {
    onResponse({ exchange, items, block }) {
      const first = availability.startBlock()
      if (first === undefined) return
      for (const [i, query] of exchange.queries.entries()) {
        if (!isStateQuery(query) || !('result' in (items[i] as ResponseItem))) continue
        const at = resolveSelector(query.selector, block)
        if (at !== undefined && isUnchanged(query, first, at)) reads++
      }
    },
    reads: () => reads,
  }
}

function isUnchanged(query: StateQuery, first: BuiltBlock, last: BuiltBlock): boolean {
  const value = expectedValue(query, first.model)
  for (let at = last; at !== first; at = at.parent)
    if (at.parent === undefined || expectedValue(query, at.model) !== value) return false
  return true
}

/** Returns the block at which the store was initialized, whether or not the store has that block's state. */
export function startBlockOfStore(
  { hashAt, headersFrom }: Pick<StoreView, 'hashAt' | 'headersFrom'>,
  find: CheckerDeps['consensus']['block'],
): BuiltBlock | undefined {
  return find(hashAt(headersFrom) ?? '')
}
