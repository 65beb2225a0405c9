/**
 * Detects that a feed has lost its newest records, as it can in a power cut, and decides when readers save
 * checkpoints (docs/decisions/0094). A checkpoint is a reader's saved progress after one record. After a
 * loss, the reader goes back to its newest checkpoint whose record is still on the feed.
 *
 * After such a loss, new records reuse the positions of the lost ones. No two records have the same bytes, so
 * if the last record that a reader has read is still at its position, the feed also has all the earlier ones.
 */
import { readRecord } from '#base/io/record-log/read-range.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'

/** The number of records between two consecutive checkpoints. */
const CHECKPOINT_RECORDS = 128
/**
 * The numbered slots in which a reader keeps its checkpoints. Each slot holds one, and is overwritten half as
 * often as the slot before it. With slots 0 to 10, the oldest checkpoint is at least 128 × 2^9 = 65,536
 * records back, which is about eight hours with two masters.
 */
export const CHECKPOINT_SLOTS: readonly number[] = Array.from({ length: 11 }, (_, slot) => slot)

/** Identifies a record that was read. */
export interface RecordRef {
  readonly position: number
  readonly digest: Hex
}

/** Returns the Keccak-256 hash of a record. */
export function digestOf(bytes: Uint8Array): Hex {
  return toHex(keccak256(bytes))
}

/**
 * Returns true if the feed now ends before the given record, or has a different record at its position. A
 * record that retention has trimmed does not count as lost, and nor does one that the feed fails to return.
 *
 * @throws the errors of the feed
 */
export async function hasLost(feed: RecordLog, { position, digest }: RecordRef): Promise<boolean> {
  const { first, next } = await feed.bounds()
  if (position < first) return false
  if (position >= next) return true

  try {
    return digestOf((await readRecord(feed, position)).bytes) !== digest
  } catch (error) {
    if (faultCode(error) !== 'feed/too-old') throw error
    return false // it has just been trimmed
  }
}

/**
 * Returns the newest checkpoint from which a reader can resume: its record is not lost, and the next record
 * has not been trimmed. Returns undefined if there is none.
 */
export async function lastCommon<T extends RecordRef>(
  feed: RecordLog,
  checkpoints: readonly T[],
): Promise<T | undefined> {
  const { first } = await feed.bounds()
  for (const checkpoint of checkpoints.toSorted((a, b) => b.position - a.position)) {
    const isNextRetained = checkpoint.position + 1 >= first
    if (isNextRetained && !(await hasLost(feed, checkpoint))) return checkpoint
  }
  return undefined
}

/**
 * Returns the slot in which to save a checkpoint after a reader has advanced from position `from` to `to`, or
 * undefined if no checkpoint is due. As in the Tower of Hanoi backup rotation, each slot is used half as
 * often as the one before it.
 */
export function checkpointSlot(from: number, to: number): number | undefined {
  const periodOf = (position: number, slot: number): number =>
    Math.floor(position / (CHECKPOINT_RECORDS << slot))
  return CHECKPOINT_SLOTS.findLast((slot) => periodOf(from, slot) < periodOf(to, slot))
}
