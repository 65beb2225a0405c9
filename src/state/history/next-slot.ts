/** The slots of an account in the order of their keys. A slot that a later block has deleted is found in history alone. */
import type { Address, Hash32 } from '#chain/block/block-ref.ts'
import { compareBytes, concatBytes, equalBytes } from '#kernel/bytes.ts'
import type { ReadTx, Table } from '#ports/storage/key-value.ts'
import { stretchesAbove } from '#state/bulk/stretches.ts'
import { u32 } from '#state/codec/bytes.ts'
import { Tag } from '#state/rows/rows.ts'

/** See Snapshot.nextSlot. */
export function nextSlot(
  tx: Pick<ReadTx, 'seek'>,
  { address, from }: { readonly address: Address; readonly from: Hash32 },
  place: Parameters<typeof stretchesAbove>[0],
): Hash32 | undefined {
  const firstIn = (table: Table, prefix: Uint8Array): Hash32 | undefined => {
    const key = tx.seek(table, concatBytes(prefix, from))?.key
    if (key === undefined || !equalBytes(key.subarray(0, prefix.length), prefix)) return undefined
    return Uint8Array.from(key.subarray(prefix.length, prefix.length + from.length))
  }
  return leastKey([
    firstIn('storage', address),
    ...stretchesAbove(place).map((stretch) =>
      firstIn('history', concatBytes(u32(stretch), Uint8Array.of(Tag.slot), address)),
    ),
  ])
}

export function leastKey(keys: readonly (Hash32 | undefined)[]): Hash32 | undefined {
  return keys.filter((key) => key !== undefined).sort(compareBytes)[0]
}
