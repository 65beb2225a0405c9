/**
 * Iterates over an account's storage slots in key order, at any retained block. History is searched too,
 * because a slot that a later block deleted exists only there.
 */
import type { Address, Hash32 } from '#chain/block/block-ref.ts'
import { compareBytes, concatBytes, equalBytes } from '#lib/bytes.ts'
import type { ReadTx } from '#io/storage/key-value.ts'
import { segmentsAbove } from './segments.ts'
import { u32 } from '#store/codec/bytes.ts'
import { ACCOUNT_KEY_BYTES, SLOT_KEY_BYTES, Tag } from '#store/rows/rows.ts'
import { findEntry } from './history-runs.ts'
import { rowIn } from './runs.ts'
import { type DiffLayers, keysInLayers } from '#store/diff-layers/diff-layers.ts'

/** Implements `Snapshot.nextSlot`. */
export function nextSlot(
  tx: Pick<ReadTx, 'seek'>,
  { address, from }: { readonly address: Address; readonly from: Hash32 },
  position: Parameters<typeof segmentsAbove>[0] & { readonly diffLayers: DiffLayers },
): Hash32 | undefined {
  const tagged = concatBytes(Uint8Array.of(Tag.slot), address, from)
  const slotIn = (key: Uint8Array | undefined): Hash32 | undefined =>
    key && equalBytes(key.subarray(1, ACCOUNT_KEY_BYTES), address)
      ? key.slice(ACCOUNT_KEY_BYTES, SLOT_KEY_BYTES)
      : undefined
  return smallestKey([
    rowIn(address, tx.seek('storage', tagged.slice(1)))?.key.slice(address.length),
    slotIn(keysInLayers(position.diffLayers, tagged, 1)[0]),
    ...segmentsAbove(position).map((segment) =>
      slotIn(findEntry(tx, concatBytes(u32(segment), tagged, u32(0)), ACCOUNT_KEY_BYTES)),
    ),
  ])
}

export function smallestKey(keys: readonly (Hash32 | undefined)[]): Hash32 | undefined {
  return keys.filter((key) => key !== undefined).sort(compareBytes)[0]
}
