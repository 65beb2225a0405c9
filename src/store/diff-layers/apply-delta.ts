/**
 * Writes the delta of a new head block as a *diff layer*: a sorted list of the block's changes, which is
 * served at once and merged into the state tables later. No state is read for this, unless the block clears
 * an account's storage.
 *
 * A layer's keys are *tagged*: a byte for the kind (account or slot) precedes the hashed key. A
 * *partial-state* store started without a state. It has its own (*local*) rows only for keys that blocks have
 * changed, and reads the others from its base state.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import type { Delta, ValuesBefore } from '#ethereum/chain/delta/delta.ts'
import { row } from '#ethereum/chain/delta/delta-builder.ts'
import { assert } from '#base/lib/assert.ts'
import { compareBytes, equalBytes } from '#base/lib/bytes.ts'
import type { WriteTx } from '#base/io/storage/key-value.ts'
import { clearedAt, markCleared, NO_ROW } from '#store/cleared-storage.ts'
import { ChangesWriter, Entry } from '#store/history/history.ts'
import type { Status } from '#store/meta.ts'
import { partKey, putParts } from '#store/parts.ts'
import { accountRow, cellsOf, fillAccountKey, fillSlotKey, slotRow } from '#store/rows/delta-columns.ts'
import { ValuePacker } from '#store/rows/packed-rows.ts'
import { ACCOUNT_KEY_BYTES, accountIn, SLOT_KEY_BYTES, Tag, withTag } from '#store/rows/rows.ts'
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
  { head, delta, before }: Pick<Frame, 'delta' | 'before'> & { readonly head: BlockRef },
  context: MergeContext,
): void {
  const { hasPartialState } = context
  assert(
    !hasPartialState || before !== undefined,
    'a frame for a partial-state store must include the previous values',
  )

  // List the local slots of the cleared accounts, because the layer must set each of them to zero.
  const cleared = cellsOf(delta.cleared, 32)
  const wiped = cleared
    .flatMap((account) => [
      ...nonZeroSlots(tx, context.cache.at(tx, status), { account, number: head.number }),
    ])
    .sort(compareBytes)

  // Merge older layers first if this one would exceed the limits.
  const listed = delta.accounts.count + delta.slots.count + wiped.length
  enforceLimits(tx, status, context, Math.min(listed, context.policy.changesMax))

  // Write the layer. It records `undone`, the count of undone blocks, because a reorg reuses block numbers.
  // A partial-state store also marks each cleared account, which hides that account's slots in the base
  // state. `lastClearedAt` is 0 as long as no account has such a mark.
  const layer = { number: head.number, undone: status.diffLayers.undone }
  const count = writeChanges(tx, layer, delta, {
    previous: hasPartialState ? before : undefined,
    wiped,
    isHidden: (tagged) => status.lastClearedAt > 0 && clearedAt(tx, status, accountIn(tagged)) !== undefined,
  })
  if (hasPartialState) for (const account of cleared) markCleared(tx, status, account, head.number)

  const { diffLayers } = status
  status.heads = { ...status.heads, head }
  status.diffLayers = { ...diffLayers, blocks: diffLayers.blocks + 1, changes: diffLayers.changes + count }

  // Merge at once if this block alone exceeds the limit.
  if (count > context.policy.changesMax) mergeAll(tx, status, context)
}

/** What a diff layer records in addition to the delta itself. */
interface DeltaExtras {
  /** The previous values of the delta's keys. Only a partial-state store records them. */
  readonly previous: ValuesBefore | undefined
  /** The tagged keys of the cleared accounts' local slots, in ascending order. They become zero. */
  readonly wiped: readonly Uint8Array[]
  /** Reports whether an earlier block has cleared the account of a slot, so that its base state is hidden. */
  readonly isHidden: (tagged: Uint8Array) => boolean
}

/** Adds one change to the diff layer that is being written. Keys must be added in ascending order. */
type Add = (tagged: Uint8Array, after: Uint8Array, before?: Uint8Array, preimage?: Uint8Array) => void

/**
 * Writes the list of a block's changed keys, with the sorted accounts and slots first, and the list of their
 * values. Returns the number of accounts and slots.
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

  const add: Add = (tagged, after, before = NONE, preimage = NONE) => {
    changes.list(tagged)
    values.add(NONE, after)
    values.add(NONE, before)
    values.add(NONE, preimage)
    sizes.count += 1
    sizes.keyBytes += tagged.length
  }

  addAccounts(delta, extras.previous, add)
  addSlots(delta, extras, add)

  // List the other parts of the delta too, so that undo can rebuild it.
  for (const account of cellsOf(delta.cleared, 32)) changes.list(withTag(Entry.cleared, account))
  for (const { hash, code } of delta.codes) {
    changes.list(withTag(Entry.code, hash))
    if (tx.get('code', partKey(hash, 0)) === undefined) putParts(tx, 'code', hash, code)
  }
  if (delta.preimages) changes.listPreimages(delta.preimages)

  changes.end()
  putValues(tx, number, sizes, values.done())
  return sizes.count
}

function addAccounts({ accounts }: Delta, previous: ValuesBefore | undefined, add: Add): void {
  const tagged = new Uint8Array(ACCOUNT_KEY_BYTES).fill(Tag.account)
  const key = tagged.subarray(1)
  for (let i = 0; i < accounts.count; i++) {
    fillAccountKey(key, accounts, i)
    add(tagged, accountRow(accounts, i), previous && accountRow(previous, i))
  }
}

/** Adds the delta's slots and the wiped slots, merged in key order. */
function addSlots({ slots, preimages }: Delta, { previous, wiped, isHidden }: DeltaExtras, add: Add): void {
  const tagged = new Uint8Array(SLOT_KEY_BYTES).fill(Tag.slot)
  const key = tagged.subarray(1)
  let nextWiped = 0

  for (let i = 0; i < slots.count; i++) {
    fillSlotKey(key, slots, i)

    // First add the wiped slots that sort before this one.
    while (nextWiped < wiped.length && compareBytes(wiped[nextWiped] as Uint8Array, tagged) < 0)
      add(wiped[nextWiped++] as Uint8Array, NONE)
    assert(
      nextWiped === wiped.length || !equalBytes(wiped[nextWiped] as Uint8Array, tagged),
      'a delta must list no slots of a cleared account',
    )

    // A store with the full state records the preimage of a non-zero slot, but no previous value.
    const after = slotRow(slots, i)
    if (previous === undefined) {
      const preimage = preimages && after.length > 0 ? row(preimages.slotKeys, i, 32) : NONE
      add(tagged, after, NONE, preimage)
      continue
    }

    // If an earlier block has cleared the account, record `NO_ROW` instead of a previous zero. This
    // placeholder means that the store had no row for the slot. History would apply a plain zero to the
    // blocks before the clearing too, where the slot has its value from the base state. The placeholder is
    // safe even if the slot does have a row, because reads and merges prefer the row.
    const before = slotRow({ values: previous.slotValues }, i)
    add(tagged, after, before.length === 0 && isHidden(tagged) ? NO_ROW : before)
  }

  for (const rest of wiped.slice(nextWiped)) add(rest, NONE)
}
