/**
 * Finds the block of a state dump by its state root, among the headers that a replica has from the feed. A dump
 * need not name its block: all blocks with the same root have the same state.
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
 * Returns a canonical header with the dump's state root: a finalized one if possible, and otherwise the oldest.
 *
 * @param number the block that the operator has named, if any
 * @throws Fault state-import/mismatch, state-import/unknown-block
 */
export function findDumpBlock(
  store: Pick<Store, 'view'>,
  { root, accounts, slots }: StateRoot,
  number: number | undefined,
): Header {
  const named = number === undefined ? undefined : requireDumpBlock(store, number)
  if (named !== undefined && equalBytes(named.stateRoot, root)) return named
  const { oldest, head, settled } = withView(store, usableBlocks)
  let found: Header | undefined
  for (let at = head; at >= oldest && (found === undefined || found.number > settled); )
    withView(store, (storeView) => {
      for (const end = Math.max(oldest, at - HEADERS_AT_ONCE); at >= end; at--) {
        const header = storeView.header(at)
        if (header !== undefined && equalBytes(header.stateRoot, root)) found = header
      }
    })
  if (found !== undefined && named === undefined) return found
  // Not a mismatch, because that discards the staged dump, which has taken hours and is intact.
  if (found !== undefined)
    throw new Fault(
      'state-import/unknown-block',
      `the dump is the state of block ${found.number}, not of block ${number}: run the command again without --block. It will not read the dump a second time`,
    )
  const content = `its ${accounts} accounts and ${slots} slots have the state root ${toHex(root)}`
  const remedy =
    'write all three tables again from one copy of the database, with a --len that exceeds their number of rows'
  throw new Fault(
    'state-import/mismatch',
    named === undefined
      ? `the dump matches none of this replica's blocks, ${oldest} to ${head}: ${content}. If the dump is older than block ${oldest}, take a new one. If it is newer than block ${head}, let the replica catch up. Otherwise it is incomplete, damaged or from another chain: ${remedy}`
      : `the dump is not the state of block ${number}: ${content}, but the header has ${toHex(named.stateRoot)}. If it was taken at that block, it is incomplete or damaged: ${remedy}`,
  )
}

/**
 * Returns the canonical header of block `number`, if a dump of that block can be imported.
 * @throws Fault state-import/unknown-block
 */
export function requireDumpBlock(store: Pick<Store, 'view'>, number: number): Header {
  return withView(store, (storeView) => {
    const { oldest, head } = usableBlocks(storeView)
    const header = number < oldest ? undefined : storeView.header(number)
    if (header !== undefined) return header
    throw new Fault(
      'state-import/unknown-block',
      number < oldest
        ? `block ${number} is too old: this replica has the feed's changes only from block ${oldest} on. Take a new dump while the cluster is running`
        : `block ${number} is not on the feed yet: this replica is at block ${head}. Start the cluster, let it catch up, and run the command again`,
    )
  })
}

/** A replica needs the dump's header and every later change, and cannot mix the dump with newer synced state. */
function usableBlocks(storeView: StoreView) {
  const oldest = Math.max(
    (storeView.stateSyncMarker()?.since ?? storeView.first()).number,
    storeView.prunedBelow,
  )
  return { oldest, head: storeView.heads.head.number, settled: settledNumber(storeView) }
}
