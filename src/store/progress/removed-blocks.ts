/**
 * Retains the frames of blocks that a reorg removed from the canonical chain. Fork choice drops such a block
 * once its height is finalized, but a subscriber that reconnects must still be notified of the removed logs.
 * A copy is therefore kept for one day of chain time.
 *
 * The copies are stored in the *side-chain table*, which otherwise holds the non-canonical blocks that fork
 * choice still needs. A queue in the same table lists them in order of removal.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { assertStored } from '#base/lib/assert.ts'
import { concatBytes, equalBytes, fromHex, fromUtf8, utf8 } from '#base/lib/bytes.ts'

export const REMOVED_SECONDS_MAX = 86_400
export const REMOVED_BLOCKS_MAX = 4_096
/**
 * The most frames that one call prunes. It is more than one so that the queue shrinks, but small because they
 * are deleted in a block's transaction.
 */
const DROPPED_AT_ONCE = 4

interface Reader {
  side(key: Uint8Array): Uint8Array | undefined
}

interface Writer extends Reader {
  putSide(key: Uint8Array, bytes: Uint8Array): void
  removeSide(key: Uint8Array): void
}

type Entry = Pick<Header, 'hash' | 'timestamp' | 'number'>

/** The bounds of the queue: `first` is inclusive and `next` is exclusive. */
interface QueueBounds {
  readonly first: number
  readonly next: number
}

/** The key of the queue's bounds. The keys of its entries begin with the same text. */
const ENDS_KEY = utf8('removed')
/** Follows the block hash in the key of a copy, which distinguishes it from the key of a side-chain frame. */
const FRAME_SUFFIX = utf8('-')

/**
 * Reads the encoded frame of a removed block. Returns undefined if the block was never removed from this
 * store's chain, or has expired.
 */
export function removedFrame(reader: Reader, hash: BlockHash): Uint8Array | undefined {
  return reader.side(frameKey(hash))
}

/**
 * Stores the encoded frame of a block that left the canonical chain, unless it is already retained, and
 * prunes a few expired frames.
 */
export function retainRemoved(writer: Writer, { hash, timestamp, number }: Entry, frame: Uint8Array): void {
  if (removedFrame(writer, hash) !== undefined) return

  const { first, next } = read<QueueBounds>(writer, ENDS_KEY) ?? { first: 0, next: 0 }
  writer.putSide(frameKey(hash), frame)
  write(writer, entryKey(next), { hash, timestamp, number })
  write(writer, ENDS_KEY, { first, next: next + 1 })

  pruneRemoved(writer, timestamp)
}

/**
 * Deletes a few of the oldest frames if they have expired or the queue is over its limit.
 *
 * @param nowSeconds the timestamp of the head block
 */
export function pruneRemoved(writer: Writer, nowSeconds: number): void {
  for (let dropped = 0; dropped < DROPPED_AT_ONCE; dropped++) {
    const ends = read<QueueBounds>(writer, ENDS_KEY)
    if (ends === undefined) return

    const { first, next } = ends
    const oldest = read<Entry>(writer, entryKey(first))
    assertStored(oldest !== undefined, 'the queue of removed blocks must have no gaps')

    const isWithinLimits =
      next - first <= REMOVED_BLOCKS_MAX && nowSeconds - oldest.timestamp <= REMOVED_SECONDS_MAX
    if (isWithinLimits) return

    writer.removeSide(frameKey(oldest.hash))
    writer.removeSide(entryKey(first))
    if (first + 1 === next) writer.removeSide(ENDS_KEY)
    else write(writer, ENDS_KEY, { first: first + 1, next })
  }
}

/**
 * Reports whether a row of the side-chain table belongs to this module. Two stores of the same feed can
 * differ in these rows, because only a store that applied a block before its reorg has a copy.
 *
 * @param rowKey the row's full key: a length byte, the key given to `putSide`, and two bytes that number the
 * row
 */
export function isRemovedBlockRow(rowKey: Uint8Array): boolean {
  const key = rowKey.subarray(1, -2)
  const isFrame = equalBytes(key.subarray(32), FRAME_SUFFIX)
  return isFrame || equalBytes(key.subarray(0, ENDS_KEY.length), ENDS_KEY)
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

function write(writer: Writer, key: Uint8Array, value: Entry | QueueBounds): void {
  writer.putSide(key, utf8(JSON.stringify(value)))
}
