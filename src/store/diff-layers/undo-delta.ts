/**
 * Reverts the state changes of the head block and rebuilds its original delta. A recent block's changes are
 * still a separate list, a *diff layer*, which is simply dropped. If the layer has been merged into the state
 * tables, they are restored from history.
 *
 * Keys are *tagged*: a byte for the kind (account or slot) precedes the hashed key.
 */
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import type { Delta, ValuesBefore } from '#ethereum/chain/delta/delta.ts'
import { ACCOUNT_BYTES } from '#ethereum/chain/state-view.ts'
import { assertStored } from '#base/lib/assert.ts'
import type { WriteTx } from '#base/io/storage/key-value.ts'
import { newestRun } from '#store/history/segments.ts'
import { isNoRow, unmarkCleared } from '#store/cleared-storage.ts'
import { u32 } from '#store/codec/bytes.ts'
import { changedKeys, entriesWith, Entry, readChanges } from '#store/history/history.ts'
import type { Status } from '#store/meta.ts'
import { getParts, removeParts } from '#store/parts.ts'
import { columnOf } from '#store/rows/delta-columns.ts'
import {
  ACCOUNT_KEY_BYTES,
  accountIn,
  decodeAccount,
  decodeSlot,
  tableOf,
  Tag,
  taggedBytes,
} from '#store/rows/rows.ts'
import { blockOf, STATE_HISTORY, valueOf } from '#store/history/history-runs.ts'
import { takeFromRun } from '#store/history/runs.ts'
import { removeDiffLayer, mergeAll, type MergeContext, putLatest } from './merge.ts'
import { DiffLayer } from './diff-layer.ts'
import { valueBeforeLayers } from './diff-layers.ts'

const ABSENT = new Uint8Array()

/** Undoes the head block's delta and returns it. The caller must then move the head to the parent. */
export function undoDelta(
  tx: WriteTx,
  status: Status,
  context: MergeContext,
): { readonly delta: Delta; readonly before?: ValuesBefore } {
  const { number } = status.heads.head

  // Revert the state. If a merge of layers into the tables is in progress and includes the head, complete it
  // first, so that the head's history is complete. Count the undo, because another block may reuse the
  // number.
  if (status.diffLayers.merge?.to === number) mergeAll(tx, status, context)
  const restored =
    status.diffLayers.blocks > 0 ? dropDiffLayer(tx, status, context) : restore(tx, number, context)
  status.diffLayers = { ...status.diffLayers, undone: (status.diffLayers.undone + 1) >>> 0 }

  // Read the list of the keys that the block changed, and remove it. Also remove the markers with which the
  // block hid the base state's slots of the accounts that it cleared.
  const entries = readChanges(tx, number)
  const { keys, cleared, preimages } = changedKeys(entries)
  assertStored(keys.length === restored.length, 'every listed change must have a history entry')
  removeParts(tx, 'changes', u32(number))
  unmarkCleared(tx, status, cleared)

  // Rebuild the delta. Leave out the slots of cleared accounts, which the change list has but a delta does not.
  const wiped = new Set(cleared.map((account) => wordKey(account)))
  const listed = restored.filter(({ tagged }) => tagged[0] !== Tag.slot || !wiped.has(wordKey(tagged, 1)))
  const after = listed.map(({ tagged, after: value }) => ({ tagged, value }))
  const delta = {
    accounts: accountColumns(after.filter(({ tagged }) => tagged[0] === Tag.account)),
    slots: slotColumns(after.filter(({ tagged }) => tagged[0] === Tag.slot)),
    cleared: columnOf(cleared, 32),
    codes: entriesWith(Entry.code, entries).map((hash) => readCode(tx, hash)),
    ...(preimages && { preimages }),
  }
  return context.hasPartialState ? { delta, before: valuesBefore(listed) } : { delta }
}

/** A tagged key with one of its values. */
interface KeyRow {
  readonly tagged: Uint8Array
  /** The value in its stored encoding, which is empty for an absent key. */
  readonly value: Uint8Array
}

/** One undone change. The values are in their stored encoding, which is empty for an absent key. */
interface Restored {
  readonly tagged: Uint8Array
  readonly before: Uint8Array
  readonly after: Uint8Array
}

/** Undoes the head block while it is still a diff layer, and returns its changes. */
function dropDiffLayer(tx: WriteTx, status: Status, { hasPartialState, cache }: MergeContext): Restored[] {
  const block = new DiffLayer(tx, status.heads.head.number)
  const restored = Array.from({ length: block.count }, (_, i) => ({
    tagged: block.key(i),
    before: block.before(i),
    after: block.after(i),
  }))

  if (hasPartialState) {
    // A store that started without a state may know a key's previous value only from this layer. Write those
    // values to the tables, so that they need not be fetched later. Skip the keys that an older layer has,
    // and the placeholder for a slot that had no row (`isNoRow`), which is not a real value.
    const older = cache.at(tx, status).slice(0, -1)
    for (const { tagged, before } of restored)
      if (valueBeforeLayers(older, tagged) === undefined && !isNoRow(tagged, before))
        tx.insert(tableOf(tagged), tagged.subarray(1), before)
  }

  removeDiffLayer(tx, status, block)
  return restored
}

/** Undoes a merged block by restoring the state tables from history, and returns its changes. */
function restore(tx: WriteTx, number: number, context: MergeContext): Restored[] {
  // History is stored in sorted *segments*, and a merge writes to the newest. The block's entries are still
  // there, because only the history of finalized blocks is moved to other segments, and those are never
  // undone.
  const entries = takeFromRun(tx, STATE_HISTORY, newestRun(number), (entry) => blockOf(entry) === number)

  return entries.map((entry) => {
    const tagged = entry.subarray(0, taggedBytes(entry, 0))
    const before = valueOf(entry)
    const after = tx.get(tableOf(tagged), tagged.subarray(1))?.slice() ?? ABSENT
    // History has a placeholder instead of a value if the slot had no row before the block.
    if (isNoRow(tagged, before)) tx.remove('storage', tagged.subarray(1))
    else putLatest(tx, tagged, before, context)
    return { tagged, before, after }
  })
}

function valuesBefore(restored: readonly Restored[]): ValuesBefore {
  const rows = restored.map(({ tagged, before: value }) => ({ tagged, value }))
  const { exists, nonces, balances, codeHashes } = accountColumns(
    rows.filter(({ tagged }) => tagged[0] === Tag.account),
  )
  const { values } = slotColumns(rows.filter(({ tagged }) => tagged[0] === Tag.slot))
  return { exists, nonces, balances, codeHashes, slotValues: values }
}

function readCode(tx: WriteTx, hash: Uint8Array): Delta['codes'][number] {
  const code = getParts(tx, 'code', hash)
  assertStored(code !== undefined, 'code referenced by a change list must be stored')
  return { hash, code }
}

function accountColumns(rows: readonly KeyRow[]): Delta['accounts'] {
  const count = rows.length
  const hashes = columnOf(
    rows.map(({ tagged }) => accountIn(tagged)),
    32,
  )
  const exists = new Uint8Array(count)
  const nonces = new Uint8Array(8 * count)
  const balances = new Uint8Array(32 * count)
  const codeHashes = new Uint8Array(32 * count)
  const account = new Uint8Array(ACCOUNT_BYTES)

  rows.forEach(({ value }, i) => {
    if (value.length === 0) return
    decodeAccount(value, account)
    exists[i] = 1
    nonces.set(account.subarray(0, 8), 8 * i)
    balances.set(account.subarray(8, 40), 32 * i)
    codeHashes.set(account.subarray(40, 72), 32 * i)
  })
  return { count, hashes, exists, nonces, balances, codeHashes }
}

function slotColumns(rows: readonly KeyRow[]): Delta['slots'] {
  const count = rows.length
  const accountHashes = columnOf(
    rows.map(({ tagged }) => accountIn(tagged)),
    32,
  )
  const hashes = columnOf(
    rows.map(({ tagged }) => tagged.subarray(ACCOUNT_KEY_BYTES)),
    32,
  )

  const values = new Uint8Array(32 * count)
  rows.forEach(({ value }, i) => decodeSlot(value, values.subarray(32 * i, 32 * i + 32)))
  return { count, accountHashes, hashes, values }
}
