/**
 * Writes the delta of a new head block as a diff layer. No state is read for this, unless the block clears an
 * account's storage.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { Frame } from '#chain/block/frame.ts'
import type { ValuesBefore } from '#chain/delta/delta.ts'
import { type PlainDelta as Delta, toPlain } from '#store/plain-delta.ts'
import { assert } from '#lib/assert.ts'
import { compareBytes, concatBytes } from '#lib/bytes.ts'
import type { WriteTx } from '#io/storage/key-value.ts'
import { ChangesWriter, Entry } from '#store/history/history.ts'
import type { Status } from '#store/meta.ts'
import { partKey, putParts } from '#store/parts.ts'
import { accountRow, fillAddress, fillSlotKey, slotRow } from '#store/rows/delta-columns.ts'
import { ValuePacker } from '#store/rows/packed-rows.ts'
import { ACCOUNT_KEY_BYTES, SLOT_KEY_BYTES, Tag } from '#store/rows/rows.ts'
import { enforceLimits, mergeAll, type MergeContext } from './merge.ts'
import { putValues } from './diff-layer.ts'
import { nonZeroSlots } from './diff-layers.ts'

const NONE = new Uint8Array()
/** A buffer that is reused for every block. */
const values = new ValuePacker()

/** Adds a diff layer for the block's delta and moves the head to `head`. */
export function applyDelta(
  tx: WriteTx,
  status: Status,
  { head, ...changes }: Pick<Frame, 'delta' | 'before'> & { readonly head: BlockRef },
  context: MergeContext,
): void {
  const { delta, before } = toPlain(changes.delta, changes.before)
  const { hasPartialState } = context
  assert(
    !hasPartialState || before !== undefined,
    'a frame for a partial-state store must include the previous values',
  )
  assert(
    !hasPartialState || delta.cleared.length === 0,
    'a partial-state store must not see cleared storage, which Cancun removed (EIP-6780)',
  )
  const wiped = clearedBy(delta)
    .flatMap((address) => [
      ...nonZeroSlots(tx, context.cache.at(tx, status), { address, number: head.number }),
    ])
    .sort(compareBytes)
  const listed = delta.accounts.count + delta.slots.count + wiped.length
  enforceLimits(tx, status, context, Math.min(listed, context.policy.changesMax))
  const layer = { number: head.number, undone: status.diffLayers.undone }
  const count = writeChanges(tx, layer, delta, { previous: hasPartialState ? before : undefined, wiped })
  const { diffLayers } = status
  status.heads = { ...status.heads, head }
  status.diffLayers = { ...diffLayers, blocks: diffLayers.blocks + 1, changes: diffLayers.changes + count }
  if (count > context.policy.changesMax) mergeAll(tx, status, context)
}

interface DeltaExtras {
  readonly previous: ValuesBefore | undefined
  /** Ascending tagged keys, which become zero unless the delta lists them. */
  readonly wiped: readonly Uint8Array[]
}

type Add = (tagged: Uint8Array, after: Uint8Array, before?: Uint8Array) => void

/**
 * Writes a block's change list and values, with the sorted state keys first. Returns the number of state
 * keys.
 */
function writeChanges(
  tx: WriteTx,
  { number, undone }: { readonly number: number; readonly undone: number },
  delta: Delta,
  extras: DeltaExtras,
): number {
  const changes = new ChangesWriter(tx, number)
  const sizes = { count: 0, keyBytes: 0, undone }
  values.clear()
  const add: Add = (tagged, after, before = NONE) => {
    changes.list(tagged)
    values.add(NONE, after)
    values.add(NONE, before)
    sizes.count += 1
    sizes.keyBytes += tagged.length
  }
  addAccounts(delta, extras.previous, add)
  addSlots(delta, extras, add)
  for (const address of clearedBy(delta)) changes.list(concatBytes(Uint8Array.of(Entry.cleared), address))
  for (const { hash, code } of delta.codes) {
    changes.list(concatBytes(Uint8Array.of(Entry.code), hash))
    if (tx.get('code', partKey(hash, 0)) === undefined) putParts(tx, 'code', hash, code)
  }
  changes.end()
  putValues(tx, number, sizes, values.done())
  return sizes.count
}

function addAccounts({ accounts }: Delta, previous: ValuesBefore | undefined, add: Add): void {
  const tagged = new Uint8Array(ACCOUNT_KEY_BYTES).fill(Tag.account)
  const address = tagged.subarray(1)
  for (let i = 0; i < accounts.count; i++) {
    fillAddress(address, accounts, i)
    add(tagged, accountRow(accounts, i), previous && accountRow(previous, i))
  }
}

function addSlots({ slots }: Delta, { previous, wiped }: DeltaExtras, add: Add): void {
  const tagged = new Uint8Array(SLOT_KEY_BYTES).fill(Tag.slot)
  const key = tagged.subarray(1)
  let next = 0
  for (let i = 0; i < slots.count; i++) {
    fillSlotKey(key, slots, i)
    for (; next < wiped.length; next++) {
      const order = compareBytes(wiped[next] as Uint8Array, tagged)
      if (order > 0) break
      if (order < 0) add(wiped[next] as Uint8Array, NONE)
    }
    add(tagged, slotRow(slots, i), previous && slotRow({ values: previous.slotValues }, i))
  }
  for (const rest of wiped.slice(next)) add(rest, NONE)
}

function clearedBy({ cleared }: Delta): Uint8Array[] {
  return Array.from({ length: cleared.length / 20 }, (_, i) => cleared.subarray(20 * i, 20 * i + 20))
}
