/**
 * State sync source that copies the full state, in ranges of keys, from another replica, even one that is
 * still syncing. Its ranges carry no proofs, so the syncer stages and checks them (staging/peer-copy.ts).
 *
 * The other replica may have downloaded its copy before this store's start block. This store then lacks the
 * changes in between, but the other store has a row for every key that blocks have changed. So those rows are
 * first fetched into temporary tables, the *overlay* (store/base-state/local-layer.ts), which is then merged
 * into each range.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { decodeRlp, encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpBytes, rlpList, rlpNumber, rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import { equalBytes, utf8 } from '#base/lib/bytes.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import { type KeyValue, reading, type ReadTx } from '#base/io/storage/key-value.ts'
import { recordReadBlock, decodeRange } from '#store/base-state/synced-state.ts'
import { FIRST_ROW, applyOverlay, clearOverlay, putOverlay } from '#store/base-state/local-layer.ts'
import { SLOT_KEY_BYTES } from '#store/rows/rows.ts'
import type { Store } from '#store/store.ts'
import type { StateRequester } from '#cluster/link/codec/state-sync.ts'
import type { Source } from './source.ts'
import { notReady, requireApplied, withSyncedState } from './store-reads.ts'

/** Changed accounts and slots merged into one range; the range ends early at this limit. */
const OVERLAY_ROWS_MAX = 16_384
const CURSOR_KEY = utf8('overlay-cursor')

/** How far the overlay has been filled. */
interface OverlayCursor {
  /** The start block of the store whose rows are in the overlay. */
  readonly first: number | undefined
  /** The key at which filling the overlay resumes, or an empty key if it is complete. */
  readonly next: Uint8Array
}

const NEW_OVERLAY: OverlayCursor = { first: undefined, next: FIRST_ROW }

interface Deps {
  readonly store: Pick<Store, 'view'>
  /** The database into which state sync downloads the state. It also holds the overlay. */
  readonly copy: KeyValue
}

/** Creates the source that syncs from the replica to which `sendRequest` is connected. */
export function memberSource(address: string, sendRequest: StateRequester, deps: Deps): Source {
  return {
    name: address,
    origin: { kind: 'peer', address },
    codes: async (hashes) => (await sendRequest('codes', { hashes })).codes,
    async *ranges(from, preparing) {
      const { since, readAt, ...packed } = await sendRequest('range', { from })
      if (equalBytes(packed.to, from)) return

      // Each entry of the range was read at some block from `since` to `readAt`. `own` is the block at which
      // this store's state begins. The store has all later changes, so a range from that block on is usable
      // as it is.
      const range = decodeRange(packed, from)
      const own = withSyncedState(deps.store, (_, mark) => mark.since)
      if (since.number >= own.number) return yield { ...range, readAt }

      // The range may have been read before this store's start block, so bring it up to date with the other
      // store's rows. It then counts as read at `own` or later.
      await fillOverlay(since, sendRequest, { ...deps, preparing })
      const merged = reading(deps.copy, (tx) => applyOverlay(tx, range, OVERLAY_ROWS_MAX))
      yield { ...merged, readAt: readAt.number > own.number ? readAt : own }
    },
    async slotCount(account) {
      try {
        return (await sendRequest('slotCount', { account })).slots
      } catch (error) {
        // Give no estimate if the other replica is still syncing.
        if (faultCode(error) === 'net/request-rejected' || faultCode(error) === 'state-sync/not-ready')
          return undefined
        throw error
      }
    },
  }
}

/** Fills the overlay with every key that changed between block `since` and this store's first block. */
async function fillOverlay(
  since: BlockRef,
  sendRequest: StateRequester,
  { store, copy, preparing }: Deps & { readonly preparing: () => void },
): Promise<void> {
  // Resume the stored overlay, unless it was built for a block after `since` and therefore lacks keys.
  const stored = reading(copy, readCursor)
  const cursor = stored && stored.madeFor <= since.number ? stored : NEW_OVERLAY
  let from = cursor.next
  let startedWith = cursor.first

  while (from.length > 0) {
    // A page has the keys that changed after the other store's start block (`first`), with their values at
    // block `readAt`. It would lack changes if `first` were after `since`.
    const { first, readAt, rows, next } = await sendRequest('rows', { from })
    if (first > since.number) throw notReady('source replica has reset its store')
    requireApplied(store, readAt)
    if (next.length > SLOT_KEY_BYTES)
      throw new Fault('state-sync/malformed', 'response contains a key that is too long')
    preparing()

    // Start over if the other store's start block has changed. Where the overlay records that a contract's
    // storage was cleared, it needs all slots that were written since, and a store that started later may
    // lack some.
    if (startedWith !== undefined && startedWith !== first) {
      from = NEW_OVERLAY.next
      startedWith = NEW_OVERLAY.first
      continue
    }

    if (startedWith === undefined) discardOverlay(copy)
    copy.write((tx) => {
      putOverlay(tx, rows)
      recordReadBlock(tx, readAt)
      tx.put('meta', CURSOR_KEY, encodeRlp([rlpOf(since.number), rlpOf(first), next]))
    })
    from = next
    startedWith = first
  }
}

/** Removes the overlay, so that the next range that needs it fetches it again. */
export function discardOverlay(copy: KeyValue): void {
  copy.write((tx) => tx.remove('meta', CURSOR_KEY), 'reserve')
  clearOverlay(copy)
}

/** Reads the overlay's cursor, if it has one. `madeFor` is the block since which the overlay has all changes. */
function readCursor(tx: ReadTx): (OverlayCursor & { readonly madeFor: number }) | undefined {
  const row = tx.get('meta', CURSOR_KEY)?.slice()
  if (row === undefined) return undefined

  const [madeFor, first, next] = rlpList(decodeRlp(row), 'the local layer cursor')
  return {
    madeFor: rlpNumber(madeFor, 'its block'),
    first: rlpNumber(first, 'the start block of its source'),
    next: rlpBytes(next, 'its next key'),
  }
}
