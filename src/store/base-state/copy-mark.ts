/** The one row that says what a copy of the state covers, and for which chain it is true. */
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import { fromHex, toHex, utf8 } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { ReadTx, WriteTx } from '#io/storage/key-value.ts'
import { ByteReader, ByteWriter } from '#store/codec/bytes.ts'

/** Version of all rows of a copy. A copy takes hours, so a later release converts it and never drops it. */
const FORMAT = 1
export const MARK_KEY = utf8('copy')

export interface CopyMark {
  /** No entry was read at an older block than this one. */
  readonly since: BlockRef
  /** Every entry was read at this block or at one of its ancestors. */
  readonly readAt: BlockRef
  /** The copy has all entries below this key, and their codes. */
  readonly next: Uint8Array
  readonly packs: number
  /** Estimate of the copier; 0 where it has none. */
  readonly secondsLeft: number
  /** The feed position of the join point that this replica offers; 0 where it has none. */
  readonly joinFrom: number
}

/** The chain of a store, from the block that it began at to its head. */
export interface StoreChain {
  first(): BlockRef
  hashAt(number: number): BlockHash | undefined
}

/**
 * Ranges are read at different blocks, so together they are the state of no block. But a key that changed between
 * these blocks has a row in each store that has applied them all. Such a store reads only unchanged keys in the copy.
 */
export function isTrueFor({ since, readAt }: CopyMark, chain: StoreChain): boolean {
  return chain.first().number <= since.number && chain.hashAt(readAt.number) === readAt.hash
}

/** @throws Fault copy/format */
export function readMark(tx: Pick<ReadTx, 'get'>): CopyMark | undefined {
  const row = tx.get('meta', MARK_KEY)
  if (row === undefined) return undefined
  const from = new ByteReader(row.slice())
  const format = from.u8()
  if (format !== FORMAT)
    throw new Fault(
      'copy/format',
      `the copy of the state has format ${format}, and this release reads ${FORMAT}: start the release that wrote it, or remove the folder \`copy\``,
    )
  const block = (): BlockRef => ({ number: from.u32(), hash: toHex(from.raw(32)) as BlockHash })
  return {
    since: block(),
    readAt: block(),
    next: from.sized(),
    packs: from.u32(),
    secondsLeft: from.u32(),
    joinFrom: Number(from.u64()),
  }
}

export function putMark(tx: WriteTx, mark: CopyMark): void {
  const out = new ByteWriter()
  out.u8(FORMAT)
  for (const { number, hash } of [mark.since, mark.readAt]) {
    out.u32(number)
    out.raw(fromHex(hash))
  }
  out.sized(mark.next)
  out.u32(mark.packs)
  out.u32(Math.min(0xffff_ffff, Math.ceil(mark.secondsLeft)))
  out.u64(BigInt(mark.joinFrom))
  tx.put('meta', MARK_KEY, out.done())
}
