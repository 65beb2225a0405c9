/**
 * Finds the block of a state dump, the export of a node's state that `drover state import` loads. It searches
 * for the dump's state root among the headers that a replica has from the feed. A dump need not name its
 * block: all blocks with the same root have the same state.
 */
import type { Header } from '#ethereum/chain/header/header.ts'
import { equalBytes, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { StateRoot } from '#store/trie/compute-root.ts'
import type { StoreView } from '#store/store-view.ts'
import { withView, type Store } from '#store/store.ts'
import { settledNumber } from '#replica/state-sync/source.ts'

/** Headers that are read in one transaction. */
const HEADERS_AT_ONCE = 4_096

/**
 * Returns a canonical header with the dump's state root: one that is unlikely to be reorged out if possible,
 * and otherwise the oldest.
 *
 * @throws Fault state-import/mismatch
 */
export function findDumpBlock(store: Pick<Store, 'view'>, { root, accounts, slots }: StateRoot): Header {
  const { oldest, head, settled } = withView(store, usableBlocks)

  // Search from the head down, in short read transactions, until a block at or below `settled` matches.
  let found: Header | undefined
  let at = head
  while (at >= oldest && (found === undefined || found.number > settled))
    withView(store, (storeView) => {
      const end = Math.max(oldest, at - HEADERS_AT_ONCE)
      for (; at >= end; at--) {
        const header = storeView.header(at)
        if (header !== undefined && equalBytes(header.stateRoot, root)) found = header
      }
    })
  if (found !== undefined) return found

  const content = `its ${accounts} accounts and ${slots} slots have the state root ${toHex(root)}`
  const remedy =
    'write all three tables again from one copy of the database, with a --len that exceeds their number of rows'
  throw new Fault(
    'state-import/mismatch',
    `the dump matches none of this replica's blocks, ${oldest} to ${head}: ${content}. If the dump is older than block ${oldest}, take a new one. If it is newer than block ${head}, let the replica catch up. Otherwise it is incomplete, damaged or from another chain: ${remedy}`,
  )
}

/**
 * Returns the range of blocks at which a dump can be used (`oldest` to `head`), and the newest block that is
 * unlikely to be reorged out (`settled`). The replica must have the header of the dump's block, and every
 * state change since. If state sync has begun, the dump must not be older than the block at which it began
 * either.
 */
function usableBlocks(storeView: StoreView) {
  // Take the later of the block at which state sync or else the store began, and the oldest block that is not pruned.
  const oldest = Math.max(
    (storeView.stateSyncMarker()?.since ?? storeView.first()).number,
    storeView.prunedBelow,
  )
  return { oldest, head: storeView.heads.head.number, settled: settledNumber(storeView) }
}
