/**
 * Keeps *checkpoints*, earlier states of fork choice, in the store. If the feed loses its newest records, the
 * store replays fork choice from a checkpoint before the loss (follow/rejoin.ts). It could not do so from the
 * feed's start if that has been trimmed.
 *
 * Each checkpoint overwrites one of a few numbered *slots*. These are rows in the table of non-canonical
 * frames, so snapshots and join points include them.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { FeedMachine } from '#cluster/feed/fork-choice/machine.ts'
import { RETAINED_BLOCKS } from '#cluster/feed/fork-choice/tree.ts'
import { CHECKPOINT_SLOTS, checkpointSlot, type RecordRef } from '#cluster/feed/codec/truncation.ts'
import { fromUtf8, toHex, utf8 } from '#base/lib/bytes.ts'
import { encodeFeedProgress } from '#store/progress/feed-progress.ts'
import type { StoreWriter } from '#store/store.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'

/** The state of fork choice after a record. */
export interface FeedCheckpoint extends RecordRef {
  /** The feed position of the record that decided the heads. */
  readonly decidedAt: number
  /** The encoded state of fork choice. */
  readonly machine: string
  /** The newest canonical blocks, which restoring that state needs. */
  readonly canonical: readonly BlockRef[]
}

interface Progress {
  /** The next position to read. */
  readonly position: number
  readonly decidedAt: number
  readonly lastRecord: Uint8Array
}

/**
 * Writes the feed position with the state of fork choice. It also keeps a copy as a checkpoint if the
 * position has advanced far enough for one of the slots to be due.
 */
export function writeFeedState(
  writer: StoreWriter,
  machine: FeedMachine,
  { position, decidedAt, lastRecord }: Progress,
): void {
  const slot = checkpointSlot(writer.position(), position)
  const state = { decidedAt, lastDigest: keccak256(lastRecord), machine: machine.encode() }
  writer.setMachine(position, encodeFeedProgress(state))

  if (slot === undefined) return
  const checkpoint: FeedCheckpoint = {
    position: position - 1,
    digest: toHex(state.lastDigest),
    decidedAt,
    machine: fromUtf8(state.machine),
    canonical: machine.canonical().slice(-1 - RETAINED_BLOCKS),
  }
  writer.putSide(keyOf(slot), utf8(JSON.stringify(checkpoint)))
}

/** Reads the store's checkpoints, in no particular order. */
export function readFeedCheckpoints(stored: Pick<StoreWriter, 'side'>): FeedCheckpoint[] {
  return CHECKPOINT_SLOTS.flatMap((slot) => {
    const bytes = stored.side(keyOf(slot))
    return bytes === undefined ? [] : (JSON.parse(fromUtf8(bytes)) as FeedCheckpoint)
  })
}

/**
 * Returns a change that writes the store's checkpoints back after the store has been reset to a newer block,
 * or undefined if it has none.
 */
export function copyFeedCheckpoints(
  stored: Pick<StoreWriter, 'side'>,
): ((writer: StoreWriter) => void) | undefined {
  const rows = CHECKPOINT_SLOTS.map(keyOf).flatMap((key) => {
    const bytes = stored.side(key)
    return bytes === undefined ? [] : { key, value: Uint8Array.from(bytes) }
  })
  if (rows.length === 0) return undefined

  return (writer) => rows.forEach(({ key, value }) => writer.putSide(key, value))
}

function keyOf(slot: number): Uint8Array {
  return utf8(`checkpoint-${slot}`)
}
