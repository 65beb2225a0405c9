/**
 * Frames of blocks that were on the chain and left it. Fork choice forgets such a block when its number is final. A
 * subscriber that was away must still hear that its logs are gone, so a copy stays for a day of the chain's time.
 * The copies stand in the side table, with a queue that names them in the order in which they left.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import type { Header } from '#chain/header/header.ts'
import { assert } from '#lib/assert.ts'
import { concatBytes, equalBytes, fromHex, fromUtf8, utf8 } from '#lib/bytes.ts'

export const REMOVED_SECONDS_MAX = 86_400
export const REMOVED_BLOCKS_MAX = 4_096
/** More than one, so that the queue shrinks; few, because they go in the transaction of a block. */
const DROPPED_AT_ONCE = 4

interface Reader {
  side(key: Uint8Array): Uint8Array | undefined
}
interface Writer extends Reader {
  putSide(key: Uint8Array, bytes: Uint8Array): void
  removeSide(key: Uint8Array): void
}
type Entry = Pick<Header, 'hash' | 'timestamp' | 'number'>

/** The queue has the entries from `first` to below `next`. */
interface Ends {
  readonly first: number
  readonly next: number
}
const ENDS_KEY = utf8('removed')
const FRAME_SUFFIX = utf8('-')

/** The encoded frame, or undefined where the block never left this store's chain, or left it too long ago. */
export function removedFrame(reader: Reader, hash: BlockHash): Uint8Array | undefined {
  return reader.side(frameKey(hash))
}

export function keepRemoved(writer: Writer, { hash, timestamp, number }: Entry, frame: Uint8Array): void {
  if (removedFrame(writer, hash) !== undefined) return
  const { first, next } = read<Ends>(writer, ENDS_KEY) ?? { first: 0, next: 0 }
  writer.putSide(frameKey(hash), frame)
  write(writer, entryKey(next), { hash, timestamp, number })
  write(writer, ENDS_KEY, { first, next: next + 1 })
  dropRemoved(writer, timestamp)
}

/** After a fence, frames from this block number on may be wrong. Their entries leave the queue in their turn. */
export function voidRemoved(writer: Writer, from: number): void {
  const { first, next } = read<Ends>(writer, ENDS_KEY) ?? { first: 0, next: 0 }
  for (let index = first; index < next; index++) {
    const { hash, number } = read<Entry>(writer, entryKey(index)) as Entry
    if (number >= from) writer.removeSide(frameKey(hash))
  }
}

/** Drops a few frames that are too old or too many. @param nowSeconds the timestamp of the head */
export function dropRemoved(writer: Writer, nowSeconds: number): void {
  for (let dropped = 0; dropped < DROPPED_AT_ONCE; dropped++) {
    const ends = read<Ends>(writer, ENDS_KEY)
    if (ends === undefined) return
    const { first, next } = ends
    const oldest = read<Entry>(writer, entryKey(first))
    assert(oldest !== undefined, 'the queue of removed blocks has no gap')
    if (next - first <= REMOVED_BLOCKS_MAX && nowSeconds - oldest.timestamp <= REMOVED_SECONDS_MAX) return
    writer.removeSide(frameKey(oldest.hash))
    writer.removeSide(entryKey(first))
    if (first + 1 === next) writer.removeSide(ENDS_KEY)
    else write(writer, ENDS_KEY, { first: first + 1, next })
  }
}

/**
 * Whether a row of the side table is one of these. They depend on what a store has served, and not only on its feed.
 * @param rowKey length ‖ key ‖ part
 */
export function isRowOfRemoved(rowKey: Uint8Array): boolean {
  const key = rowKey.subarray(1, -2)
  return equalBytes(key.subarray(32), FRAME_SUFFIX) || equalBytes(key.subarray(0, ENDS_KEY.length), ENDS_KEY)
}

function frameKey(hash: BlockHash): Uint8Array {
  return concatBytes(fromHex(hash), FRAME_SUFFIX)
}

function entryKey(index: number): Uint8Array {
  return utf8(`removed ${index}`)
}

function read<T>(reader: Reader, key: Uint8Array): T | undefined {
  const row = reader.side(key)
  return row && (JSON.parse(fromUtf8(row)) as T)
}

function write(writer: Writer, key: Uint8Array, value: Entry | Ends): void {
  writer.putSide(key, utf8(JSON.stringify(value)))
}
