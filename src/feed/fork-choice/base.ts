/**
 * The block on which the first frame builds. A feed gets its base when it is created. A feed with a living
 * base gets a newer one after a gap that no client can fill. Positions and producers carry over, and neither
 * the head nor a mark goes back.
 */
import { type BlockRef, sameBlock } from '#chain/block/block-ref.ts'
import type { FeedEffect } from './effects.ts'
import type { FeedRecord, Generation, LivingBase, Rebase } from '#feed/records/records.ts'
import { type FeedState, UNDISPUTED } from './machine-state.ts'
import { othersServe } from './ranking.ts'
import { BlockTree } from './tree.ts'
import { voteForBase } from './disputes/agreement.ts'

export interface Born {
  readonly state: FeedState
  readonly tree: BlockTree
}

export function bornAt(
  { cluster, schema }: FeedRecord,
  { base, genesisHash, living, settings }: Generation,
): Born {
  // Block 0 stands for an absent mark, because no client reports it as a mark.
  const none = { number: 0, hash: genesisHash }
  const state: FeedState = {
    cluster,
    livingFrom: living === undefined ? null : base.number,
    goesBack: settings.goesBack === true,
    agree: settings.agree,
    ...UNDISPUTED,
    schema,
    head: base,
    ...marksAt(base, living, { safe: none, finalized: none }),
    floor: base,
    leader: undefined,
    highest: base.number,
    producers: new Map(),
    firstWords: [],
  }
  return { state, tree: new BlockTree([base], []) }
}

/** A master that is behind its peers must take their frames. So only a master without serving peers may skip blocks. */
export function mayRebase(state: FeedState, producer: string): boolean {
  if (state.dispute !== undefined) return false
  return state.livingFrom !== null && !othersServe(state, producer)
}

/** Several masters may write a rebase for one gap. After the first, the head is another one, and the rest are ignored. */
export function beginAgain({ state, tree }: Born, producer: string, rebase: Rebase): FeedEffect[] {
  const { after, base, living } = rebase
  if (!mayRebase(state, producer) || !sameBlock(after, state.head) || base.number <= state.highest) return []
  if (state.agree > 1 && !voteForBase(state, producer, rebase)) return []
  Object.assign(state, marksAt(base, living, state))
  state.head = base
  state.floor = base
  state.livingFrom = base.number
  state.highest = base.number
  state.leader = undefined
  state.firstWords = []
  state.voidFrom = undefined
  for (const each of state.producers.values())
    Object.assign(each, { event: undefined, unfinished: undefined })
  tree.restart(base)
  return [{ kind: 'rebased', rebase }]
}

type Marks = Pick<FeedState, 'safe' | 'finalized'>

/** The client's marks, or the previous marks if those are higher. */
function marksAt(base: BlockRef, living: LivingBase | undefined, before: Marks): Marks {
  // The client may have moved on while its master read the marks. The base is below them, so it has them too.
  const upToBase = (mark: BlockRef): BlockRef => (mark.number < base.number ? mark : base)
  const finalized = higher(before.finalized, upToBase(living?.finalized ?? before.finalized))
  const safe = higher(before.safe, upToBase(living?.safe ?? before.safe))
  return { safe: higher(finalized, safe), finalized }
}

/** Returns `a` if the numbers are equal. */
function higher(a: BlockRef, b: BlockRef): BlockRef {
  return b.number > a.number ? b : a
}
