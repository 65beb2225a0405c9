/**
 * The base marker: the row that identifies the snapshot on which a store is based. The store has its own rows
 * only for keys that blocks have changed, and reads all other keys from that snapshot. After a rebase, a
 * background *sweep* deletes the rows whose values the new snapshot also has.
 *
 * A key without a row has the snapshot's value at every block from `sweptAt` on. A snapshot of any such block
 * can therefore replace the base in a single transaction.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { fromHex, toHex, utf8 } from '#base/lib/bytes.ts'
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import { ByteReader, ByteWriter } from '#store/codec/bytes.ts'

export const BASE_KEY = utf8('base')

export interface BaseSnapshot {
  /** The id of the snapshot's manifest. */
  readonly id: string
  readonly block: BlockRef
  /** True if the snapshot has had the full check, which recomputes its state root. */
  readonly isVerified?: boolean
}

export interface BaseMarker extends BaseSnapshot {
  /**
   * The oldest block whose snapshot may serve as the base. An older snapshot could lack changes whose rows
   * the sweep has deleted.
   */
  readonly sweptAt: number
  /**
   * The key at which the sweep resumes, after a byte for its kind (account or slot). Empty once the sweep is
   * done.
   */
  readonly next: Uint8Array
}

/** Reads the base marker, or returns undefined if the store is not based on a snapshot. */
export function readBaseMarker(tx: Pick<ReadTx, 'get'>): BaseMarker | undefined {
  const row = tx.get('meta', BASE_KEY)
  if (row === undefined) return undefined

  const from = new ByteReader(row)
  return {
    id: toHex(from.raw(32)).slice(2),
    block: { number: from.u32(), hash: toHex(from.raw(32)) as BlockHash },
    sweptAt: from.u32(),
    next: from.sized().slice(),
    ...(!from.ended && { isVerified: from.u8() === 1 }),
  }
}

export function putBaseMarker(tx: WriteTx, { id, block, isVerified, sweptAt, next }: BaseMarker): void {
  const out = new ByteWriter()
  out.raw(fromHex(`0x${id}`))
  out.u32(block.number)
  out.raw(fromHex(block.hash))
  out.u32(sweptAt)
  out.sized(next)
  if (isVerified) out.u8(1)
  tx.put('meta', BASE_KEY, out.done())
}
