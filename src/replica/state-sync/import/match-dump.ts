/**
 * Matches a state dump to a block, even if its rows are of several. While reth 2.6 or later runs, it does not write a
 * key that one of its newest blocks changes again (*partial persistence*), so its tables have the root of no block.
 *
 * The store has a row for every key that the feed has changed. Those rows at one block are copied to an *overlay* in the
 * staging database (store/base-state/local-layer.ts), and dump and overlay are hashed together.
 *
 * Invariant: the staging database, read with its overlay, has the state root of the block that is returned.
 */
import type { Header } from '#ethereum/chain/header/header.ts'
import { equalBytes } from '#base/lib/bytes.ts'
import { hasFaultCode } from '#base/lib/fault.ts'
import { type KeyValue, reading } from '#base/io/storage/key-value.ts'
import { isEnd } from '#store/base-state/entries.ts'
import { FIRST_ROW, putOverlay } from '#store/base-state/local-layer.ts'
import { readSyncMarker } from '#store/base-state/sync-marker.ts'
import { addCodes, hasCode } from '#store/base-state/synced-state.ts'
import type { StoreView } from '#store/store-view.ts'
import { type Store, withView } from '#store/store.ts'
import { computeStateRoot, type StateRoot } from '#store/trie/compute-root.ts'
import { blockToRead } from '#replica/state-sync/source.ts'
import { findDumpBlock } from './dump-block.ts'
import type { Dump } from './dump-tables.ts'
import { stagedEntries, stageDump, type StagingDeps } from './stage-dump.ts'

/** The store's rows that are copied in one transaction. */
const ROWS_AT_ONCE = 16_384

export interface MatchedDump {
  readonly header: Header
  readonly state: StateRoot
}

type Deps = StagingDeps & { readonly store: Pick<Store, 'view'> }

/**
 * Stages a dump, and returns the block whose state the staging database then has. A dump that has the root of no
 * block is corrected first.
 *
 * @throws Fault state-import/malformed, state-import/mismatch, state-sync/not-ready
 */
export async function matchDump(dump: Dump, deps: Deps): Promise<MatchedDump> {
  try {
    const state = await stageDump(dump, deps)
    return { header: findDumpBlock(deps.store, state), state }
  } catch (error) {
    const marker = reading(deps.staging, readSyncMarker)
    const isStaged = marker !== undefined && isEnd(marker.next)
    const corrected = isStaged && hasFaultCode(error, ['state-import/mismatch']) ? correct(deps) : undefined
    if (corrected === undefined) throw error
    return corrected
  }
}

/** Applies the store's rows to a staged dump. Returns undefined if the result is not the state of their block. */
function correct(deps: Deps): MatchedDump | undefined {
  const { store, staging } = deps
  const header = withView(store, (storeView) => copyOverlay(storeView, staging))

  // Take code from the store if a block after the dump has deployed it.
  const ensureCode = (hash: Uint8Array): boolean => {
    if (reading(staging, (tx) => hasCode(tx, hash))) return true
    const code = withView(store, (view) => view.stateAt(view.heads.head.number).code(hash)?.slice())
    if (code !== undefined) addCodes(staging, [code])
    return code !== undefined
  }

  const state = computeStateRoot(stagedEntries(deps), ensureCode)
  return state.kind === 'root' && equalBytes(state.root, header.stateRoot) ? { header, state } : undefined
}

/** Copies the store's rows at one block to the overlay, and returns that block's header. */
function copyOverlay(storeView: StoreView, staging: KeyValue): Header {
  // Prefer a block that is unlikely to be reorged out. Take the head if a later block may have cleared a
  // contract's storage, which the store cannot restore.
  const settled = blockToRead(storeView)
  const lacksSlots = storeView.lastClearedAt > settled.number
  const header = (lacksSlots ? storeView.header(storeView.heads.head.number) : undefined) ?? settled

  for (let from: Uint8Array | undefined = FIRST_ROW; from !== undefined;) {
    const { rows, next } = storeView.localRows(header.number, { from, rowsMax: ROWS_AT_ONCE })
    staging.write((tx) => putOverlay(tx, rows))
    from = next
  }
  return header
}
