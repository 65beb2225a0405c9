/** What the tasks that keep the sealed history need to know of the store, from one commit. */
import type { Horizon } from '#base/lib/options.ts'
import { RETAINED_BLOCKS } from '#cluster/feed/fork-choice/tree.ts'
import { SEALING_RECORD_VERSION } from '#cluster/net/versions.ts'
import { readForkChoiceState } from '#cluster/snapshot/create/pinned-block.ts'
import { oldestWanted } from '#replica/sync/follow/block-history.ts'
import { oldestByAge } from '#replica/sync/follow/state-history.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { isUnderRepair } from '#store/base-state/repair-marker.ts'
import type { StoreView } from '#store/store-view.ts'

/** How far an estimated start of the window is moved back, so that the blocks which are fetched for it pass the real one. */
const ESTIMATE_MARGIN_BLOCKS = 16

export interface StoreFacts {
  readonly feed: string
  readonly generation: number
  /** False until `drover feed upgrade`, before which nothing is sealed or copied. */
  readonly isUpgraded: boolean
  /** True if two masters have derived different changes for a block. */
  readonly isDisputed: boolean
  readonly isUnderRepair: boolean
  /** True if the store has the full state, and that state is known to be right. */
  readonly isVerified: boolean

  readonly head: Header
  /** The newest block that no reorg can remove. */
  readonly settled: number
  /** The block after which the feed has every change. */
  readonly feedStart: number
  /** The oldest block whose state the store's own rows yield. */
  readonly ownFrom: number
  /** The oldest block whose state the replica serves. */
  readonly servedFrom: number
  readonly chainFrom: number

  /** The oldest block within the window's length. For a duration that reaches before the stored blocks, an estimate. */
  readonly wantedFrom: number
  /** Equals `wantedFrom` unless that is an estimate, and is otherwise 0. */
  readonly windowFrom: number
}

/** Reads the facts, or returns undefined while the store is between two blocks. */
export function readStoreFacts(view: StoreView, window: Horizon): StoreFacts | undefined {
  if (view.catchingUpTo !== undefined || view.machine() === undefined) return undefined

  const { feed, generation } = view.identity()
  const { schema, mismatch, startBlockNumber } = readForkChoiceState(view)
  const head = view.header(view.heads.head.number) as Header
  const ownFrom = Math.max(view.prunedTo, view.repairedAt)

  return {
    feed,
    generation,
    isUpgraded: schema >= SEALING_RECORD_VERSION,
    isDisputed: mismatch !== undefined,
    isUnderRepair: isUnderRepair(view.repairMarker()),
    isVerified: mismatch === undefined && view.isVerified(),
    head,
    settled: Math.min(head.number, Math.max(view.heads.finalized.number, head.number - RETAINED_BLOCKS)),
    feedStart: startBlockNumber ?? 0,
    ownFrom,
    servedFrom: Math.min(ownFrom, view.sealed?.from ?? ownFrom),
    chainFrom: view.chainFrom,
    ...startOf(window, view, head),
  }
}

function startOf(
  window: Horizon,
  view: StoreView,
  head: Header,
): Pick<StoreFacts, 'wantedFrom' | 'windowFrom'> {
  const exactly = (number: number) => ({ wantedFrom: number, windowFrom: number })
  if (window.kind === 'blocks') return exactly(Math.max(0, head.number - window.blocks))
  if (window.kind !== 'time') return exactly(0)

  const oldest = view.header(Math.min(view.chainFrom, head.number)) as Header
  if (oldest.timestamp <= head.timestamp - window.seconds)
    return exactly(oldestByAge(window, { ...view, historyFrom: oldest.number }))

  const estimate = oldestWanted({ kind: 'time', seconds: window.seconds }, view, { blockBytes: () => 0 })
  return { wantedFrom: Math.max(0, estimate - ESTIMATE_MARGIN_BLOCKS), windowFrom: 0 }
}
