/**
 * Serves a master the *prestate* of a block, the state that the block reads, when the master's node has
 * pruned that state. This replica executes the block to find out what it reads. The master may be some blocks
 * ahead of this store, possibly on another branch, so the state changes of the most recently requested blocks
 * are cached.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { blockFromRlp } from '#ethereum/chain/block/block-rlp.ts'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { parseChainConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import type { ChainConfig } from '#ethereum/chain/fork/rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import { recordPrestate } from '#ethereum/evm/stateless/prestate.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { unpaced } from '#base/lib/pace.ts'
import { hasMismatch, notReady } from '#replica/state-sync/store-reads.ts'
import { isEnd } from '#store/base-state/entries.ts'
import { isUnderRepair } from '#store/base-state/repair-marker.ts'
import { type BlockChanges, stateAfter } from '#store/branch-view.ts'
import type { StoreView } from '#store/store-view.ts'
import { withView, type Store } from '#store/store.ts'
import type { StateHandlers } from '#cluster/link/codec/state-sync.ts'

/** How far a master may execute ahead of this replica while using its state. */
const AHEAD_BLOCKS_MAX = 128

/** Creates the handler of `prestate` requests. It returns no rows if this replica cannot help, even later. */
export function createPrestateHandler(store: Pick<Store, 'view'>): NonNullable<StateHandlers['prestate']> {
  const recent = new Map<BlockHash, BlockChanges>()
  let recentRepairedAt = 0

  return ({ rlp, senders, chainConfig }) =>
    withView(store, (storeView) => {
      const mark = storeView.stateSyncMarker()
      const { repairedAt } = storeView

      // Refuse while two masters have published different deltas for a block, because this store's state may
      // then be wrong. The error would go unnoticed, because no state root checks a frame that is built on a
      // prestate. It could even spread to a new generation, if this master is the first to write one.
      if (hasMismatch(storeView)) return { rows: [] }

      // Decline during a repair, which cannot end before the gap does. Serve a state that only awaits its root
      // check, because this gap's earlier blocks are the reason for that.
      if (isUnderRepair(storeView.repairMarker())) return { rows: [] }

      // Ask the master to try again if the store is moving to another block in several transactions
      // (`catchingUpTo`), or has no base state yet, neither from a state sync (`mark`) nor from a snapshot.
      if (storeView.catchingUpTo !== undefined || !(mark ?? storeView.baseMarker()))
        throw notReady('replica has no synced state for its chain')

      // Decline if the store holds no state at all, or if its state sync has not reached the last key.
      if (storeView.holds === 'index' || (mark && !isEnd(mark.next))) return { rows: [] }

      // Discard the cached changes if the store's state has been found wrong, or has been repaired, since
      // they were computed. `repairedAt` is the head's number at the last such event.
      if (recentRepairedAt !== repairedAt) recent.clear()
      recentRepairedAt = repairedAt

      const block = { ...blockFromRlp(decodeRlp(rlp)), senders }
      if (senders.length !== block.transactions.length || senders.some(({ length }) => length !== 20))
        throw new Fault('state-sync/malformed', 'request must have one sender for each transaction')

      const { header } = block
      const rules = parseConfig(chainConfig).rulesAt(header.number, header.timestamp)
      const { rows, delta } = recordPrestate(block, rules, stateBefore(header, storeView, recent))

      recent.set(header.hash, { block: { header }, delta })
      for (const hash of [...recent.keys()].slice(0, -AHEAD_BLOCKS_MAX)) recent.delete(hash)
      return { rows }
    })
}

/**
 * Returns the state at the parent of `header`, from the store and the cached blocks in `recent`.
 * @throws Fault state-sync/not-ready
 */
export function stateBefore(
  header: Header,
  storeView: StoreView,
  recent: ReadonlyMap<BlockHash, BlockChanges>,
): StateView {
  const between: BlockChanges[] = []
  let oldest = header
  while (storeView.hashAt(oldest.number - 1) !== oldest.parentHash) {
    const parent = recent.get(oldest.parentHash)
    if (parent === undefined) throw notReady(`replica has not applied the parent of block ${header.number}`)
    between.unshift(parent)
    oldest = parent.block.header
  }

  if (oldest.number <= storeView.historyFrom)
    throw notReady(`block ${header.number} is older than the replica's state history`)
  if (storeView.isInGap(oldest.number - 1)) throw notReady(`block ${header.number} is in a gap of the feed`)
  return stateAfter(storeView.stateAt(oldest.number - 1), between, unpaced)
}

function parseConfig(text: string): ChainConfig {
  try {
    return parseChainConfig(JSON.parse(text))
  } catch (cause) {
    throw new Fault('state-sync/malformed', `cannot parse chain config: ${messageOf(cause)}`, {}, { cause })
  }
}
