/**
 * Detects a feed that has lost its tail, and spaces the checkpoints from which its readers recover
 * (docs/decisions/0094). Such a feed reuses positions. No two records have the same bytes, so a reader whose last
 * record is still in its place has all earlier ones in common with the feed too.
 */
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'

/** The distance between the newest checkpoints. It doubles with each slot. */
const CHECKPOINT_RECORDS = 128
/** The oldest checkpoint is at least 65,536 records back, which is about eight hours with two masters. */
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

/** Returns true if the feed ends before a record, or has another one in its place. A trimmed record is not lost. */
export async function hasLost(feed: RecordLog, { position, digest }: RecordRef): Promise<boolean> {
  const { first, next } = await feed.bounds()
  if (position < first) return false
  const [record] = position < next ? await feed.read(position, { maxBytes: 1 }) : []
  return record === undefined || digestOf(record.bytes) !== digest
}

/** Returns the newest checkpoint from which the feed can be read on. */
export async function lastCommon<T extends RecordRef>(
  feed: RecordLog,
  checkpoints: readonly T[],
): Promise<T | undefined> {
  const { first } = await feed.bounds()
  for (const checkpoint of checkpoints.toSorted((a, b) => b.position - a.position))
    if (checkpoint.position + 1 >= first && !(await hasLost(feed, checkpoint))) return checkpoint
  return undefined
}

/**
 * Returns the slot to overwrite with a checkpoint when a reader has advanced between two positions, if any. As in the
 * Tower of Hanoi backup rotation, each slot is used half as often as the one before it.
 */
export function checkpointSlot(from: number, to: number): number | undefined {
  const periodOf = (position: number, slot: number): number =>
    Math.floor(position / (CHECKPOINT_RECORDS << slot))
  return CHECKPOINT_SLOTS.findLast((slot) => periodOf(from, slot) < periodOf(to, slot))
}
