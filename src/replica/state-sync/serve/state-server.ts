/**
 * Serves the requests with which other members get state from this replica. Each response is one short read.
 *
 * - `range`: accounts and slots from the copy of the full state that this replica has downloaded.
 * - `rows`: the store's own rows, which have the keys that blocks have changed since.
 * - `codes`, `trieNodes` and `slotCount`: bytecode, nodes of the state trie, and a contract's estimated size.
 * - `prestate`: the state that a block reads, for a master whose node has pruned it.
 * - `joinPoint` and `headPoint`: a join point at a finalized block, or at the head.
 */
import { refOf } from '#ethereum/chain/block/frame.ts'
import type { Exchange } from '#cluster/net/exchange.ts'
import { compareBytes } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { type KeyValue, reading } from '#base/io/storage/key-value.ts'
import { estimateSlotCount, readPacks } from '#store/base-state/synced-state.ts'
import { isValidFor, readSyncMarker } from '#store/base-state/sync-marker.ts'
import { HASH_BYTES, isEnd, isKey } from '#store/base-state/entries.ts'
import { ACCOUNT_KEY_BYTES, SLOT_KEY_BYTES } from '#store/rows/rows.ts'
import { withView, type Store } from '#store/store.ts'
import { createStateResponder, type StateHandlers } from '#cluster/link/codec/state-sync.ts'
import { CODES_MAX } from '#replica/state-sync/limits.ts'
import { blockToRead } from '#replica/state-sync/source.ts'
import { hasMismatch, notReady, requireTrusted, withSyncedState } from '#replica/state-sync/store-reads.ts'
import { headPoint, offeredJoinPoint } from './join-points.ts'
import { createPrestateHandler } from './prestates.ts'
import type { RejoinProgress } from '#store/progress/shared-status.ts'
import { readTrieNodes } from '#store/trie/read-nodes.ts'

/**
 * The most packs (database rows of consecutive accounts and slots) in one response: 128 × 1,900 bytes ≈ 240
 * KB.
 */
const PACKS_MAX = 128
/** Changed accounts and slots in one response to a member. */
const ROWS_MAX = 4_096
const NOTHING = new Uint8Array(0)

/**
 * Creates the handler for state requests from other members. `copy` is the database of the downloaded state.
 * Its marker (`mark`) records the download's progress, and `mark.next` is the first key that it still lacks.
 */
export function createStateServer(
  store: Pick<Store, 'view'>,
  copy: Pick<KeyValue, 'read'>,
  {
    hasNoSource,
    rejoinProgress,
    isOffFeed,
    extraHandlers,
  }: {
    /** Returns true while this replica's own state sync has no usable source. */
    readonly hasNoSource?: () => boolean
    /** Returns how far the store has read a feed that has lost records, while it tries to rejoin that feed. */
    readonly rejoinProgress?: () => RejoinProgress
    /** Returns true while the feed may lack records that the store has applied. */
    readonly isOffFeed?: () => boolean
    /** The handlers of further requests, such as those for blocks and snapshots. */
    readonly extraHandlers?: StateHandlers | undefined
  },
): Exchange {
  return createStateResponder({
    ...extraHandlers,

    range: ({ from }) =>
      withSyncedState(store, (storeView) =>
        reading(copy, (tx) => {
          if (!isKey(from)) throw malformed()
          requireTrusted(storeView)

          // Read the download's progress again in this transaction, because state sync may have written since
          // the store's view was opened.
          const mark = readSyncMarker(tx)
          if (mark === undefined || !isValidFor(mark, storeView))
            throw notReady('synced state changed during the request')

          if (compareBytes(from, mark.next) < 0)
            return { ...mark, ...readPacks(tx, mark, { from, packsMax: PACKS_MAX }) }

          // This replica has not synced that far. Respond with an empty range, unless it will never get
          // there.
          if (hasNoSource?.()) throw new Fault('state-sync/no-source', 'it has no source of state itself')
          return { ...mark, packs: NOTHING, to: from }
        }),
      ),

    rows: ({ from }) =>
      withSyncedState(store, (storeView, mark) => {
        if (from.length !== ACCOUNT_KEY_BYTES && from.length !== SLOT_KEY_BYTES) throw malformed()
        requireTrusted(storeView)
        // Only after a complete sync does this replica have the code of every account at the rows' block.
        if (!isEnd(mark.next)) throw notReady('replica has not finished state sync')
        if (hasMismatch(storeView)) throw notReady('masters differ about a block, so its state may be wrong')

        const at = blockToRead(storeView)
        const { rows, next = NOTHING } = storeView.localRows(at.number, { from, rowsMax: ROWS_MAX })
        return { first: storeView.first().number, readAt: refOf(at), rows, next }
      }),

    codes: ({ hashes }) =>
      withView(store, (storeView) => {
        if (hashes.some(({ length }) => length !== HASH_BYTES)) throw malformed()
        const state = storeView.stateAt(storeView.heads.head.number)
        return { codes: hashes.slice(0, CODES_MAX).flatMap((hash) => state.code(hash) ?? []) }
      }),

    trieNodes: (request) =>
      withView(store, (storeView) => {
        if (request.wanted.some(({ key }) => !isKey(key) || isEnd(key))) throw malformed()

        const trie = storeView.trieStatus()
        // Report that there is no trie, unless it is verified or its build is under way. A build without
        // leaves is still waiting for the full state, which cannot be downloaded while the feed has a gap. So
        // the requester must not wait for it.
        if (trie.kind === 'building' ? trie.leaves === 0 : trie.kind !== 'verified')
          return { root: NOTHING, nodes: [], head: 0 }

        const found = readTrieNodes(storeView, request)
        if ('reason' in found) throw notReady(found.reason)
        // If the feed has lost records, the store may have applied some that the feed no longer has. It
        // *rejoins* the feed once it has the feed's state at the same block. So if both heads are at the
        // requested height and it has not rejoined, its state may differ. Refuse then, because the requesting
        // master would mistake these trie nodes for those of the feed's state.
        const isFeedAsHigh =
          rejoinProgress?.().feedHead === found.head || (request.feedHead === found.head && isOffFeed?.())
        if (request.block.number === found.head && isFeedAsHigh)
          throw notReady('replica has not rejoined the feed, which has lost records')
        return found
      }),

    slotCount: ({ account }) =>
      withSyncedState(store, (_, mark) => {
        if (account.length !== HASH_BYTES) throw malformed()
        if (!isEnd(mark.next)) throw notReady('replica has not finished state sync')
        return { slots: reading(copy, (tx) => estimateSlotCount(tx, mark, account)) }
      }),

    prestate: createPrestateHandler(store),
    joinPoint: () => ({ point: reading(copy, offeredJoinPoint) }),
    headPoint: () => withView(store, headPoint),
  })
}

function malformed(): Fault {
  return new Fault('state-sync/malformed', 'request contains a key of the wrong length')
}
