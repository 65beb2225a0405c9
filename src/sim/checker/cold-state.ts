/**
 * Checker for P1 (exact) on state that replicas fetch on demand. Everything in a replica's base store must
 * equal the state at the feed's start block, because keys that changed later are in the main store. A value
 * from any other block would stay wrong forever.
 */
import { stored } from '#sim/storage/stored.ts'
import { readBase } from '#store/base-state/base.ts'
import { openStore } from '#store/open-store.ts'
import type { Snapshot } from '#store/snapshot.ts'
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { reachOf } from '#sim/expected/reach.ts'
import { isOfState, placed, type StateQuestion, valueOf } from '#sim/expected/state-answer.ts'
import { stateDifference } from '#sim/expected/state-difference.ts'
import type { Item } from '#sim/user/exchange.ts'
import type { Checker, CheckerParts } from './checker.ts'

export interface ColdStateChecker extends Checker {
  /**
   * Returns the number of results for state that no block on the feed had changed. Such state came from an
   * execution client or from the base store.
   */
  reads(): number
}

export function createColdStateChecker(parts: CheckerParts): ColdStateChecker {
  const { world, consensus, cluster } = parts
  const reach = reachOf(parts)
  let reads = 0
  for (const { process, disk, base } of cluster.replicas)
    base.onCommit(() => {
      const snapshot = openStore(disk.kv, { compress: stored }).snapshot()
      const first = firstBlock(snapshot, consensus.block)
      snapshot.release()
      if (first === undefined) return
      const reader = readBase(base.kv).reader(first.hash)
      const difference = stateDifference(reader, first.model, first.model)
      reader.release()
      if (difference !== undefined)
        world.violate('P1', `${process.name} has incorrect state in its base store: ${difference}`)
    })
  return {
    answered({ exchange, items, block }) {
      const first = reach.first()
      if (first === undefined) return
      for (const [i, question] of exchange.questions.entries()) {
        if (!isOfState(question) || !('result' in (items[i] as Item))) continue
        const at = placed(question.place, block)
        if (at !== undefined && isUnchanged(question, first, at)) reads++
      }
    },
    reads: () => reads,
  }
}

function isUnchanged(question: StateQuestion, first: BuiltBlock, last: BuiltBlock): boolean {
  const value = valueOf(question, first.model)
  for (let at = last; at !== first; at = at.parent)
    if (at.parent === undefined || valueOf(question, at.model) !== value) return false
  return true
}

/** Returns the block at which the store was initialized, whether or not the store has that block's state. */
export function firstBlock(
  { hashAt, headersFrom }: Pick<Snapshot, 'hashAt' | 'headersFrom'>,
  find: CheckerParts['consensus']['block'],
): BuiltBlock | undefined {
  return find(hashAt(headersFrom) ?? '')
}
