/**
 * Checkpoints of a master's view of the feed, which is all that it has derived from the records so far, such
 * as the state of fork choice. After a restart the master reads only the newer records, which works even if
 * the feed has dropped the old ones.
 *
 * A checkpoint is used only if it is intact and its last record matches the feed. A few older ones are kept for a
 * feed that loses its tail, and without any the master reads the feed from the start. Files are replaced atomically,
 * so a crash at any point is safe.
 */
import {
  CHECKPOINT_SLOTS,
  checkpointSlot,
  digestOf,
  hasLost,
  lastCommon,
} from '#cluster/feed/codec/truncation.ts'
import { type Hex, utf8 } from '#base/lib/bytes.ts'
import { decodeUtf8Lossy } from '#base/lib/utf8-lossy.ts'
import { messageOf } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import type { Disk } from '#base/io/storage/disk.ts'
import type { MasterMetrics } from '#master/metrics.ts'
import type { ChooseStartPosition } from '#master/feed/feed-link.ts'
import type { ReadBack, ReadBackState } from '#master/feed/read-back.ts'
import { readOrDamaged } from '#base/io/storage/unreadable.ts'

export const CHECKPOINT_FILE = 'feed-checkpoint'
const VERSION = 1
/** Interval between checkpoints. After a crash, the master rereads the records since the last one. */
const CHECKPOINT_INTERVAL_MS = 30_000

export interface Checkpoint {
  /** The feed's unique ID. */
  readonly identity: string
  /** Position of the last record that was read. */
  readonly position: number
  /** The digest of that record, which shows whether the feed still has it. */
  readonly digest: Hex
  readonly state: ReadBackState
}

/** Serializes a checkpoint as two lines: the Keccak-256 hash of the second line, and the JSON. */
export function encodeCheckpoint(checkpoint: Checkpoint): Uint8Array {
  const body = JSON.stringify({ version: VERSION, ...checkpoint }, (_, value: unknown) =>
    typeof value === 'bigint' ? { bigint: String(value) } : value,
  )
  return utf8(`${digestOf(utf8(body))}\n${body}`)
}

/** Parses a checkpoint file. Returns undefined if it is corrupt or has a different format version. */
export function decodeCheckpoint(bytes: Uint8Array): Checkpoint | undefined {
  const text = decodeUtf8Lossy(bytes)
  const body = text.slice(text.indexOf('\n') + 1)
  if (text !== `${digestOf(utf8(body))}\n${body}`) return undefined

  const { version, ...checkpoint } = JSON.parse(body, (_, value: { readonly bigint?: unknown } | null) =>
    typeof value?.bigint === 'string' ? BigInt(value.bigint) : value,
  ) as Checkpoint & { version: number }
  return version === VERSION ? checkpoint : undefined
}

interface Deps {
  /** The master's data directory. */
  readonly folder: Disk
  readonly readBack: ReadBack
  readonly log: Logger
}

/**
 * Returns the function that chooses the position from which the feed is read. It restores the newest
 * checkpoint that matches the feed into `readBack`, and returns the position after it, or 0 if none matches.
 */
export function resumeFromCheckpoint({
  folder,
  readBack,
  log,
  onOpen,
}: Deps & { readonly onOpen?: (identity: string) => Promise<void> }): ChooseStartPosition {
  return async (feed: RecordLog, identity: string) => {
    await onOpen?.(identity)
    const bytes = await readOrDamaged(folder, CHECKPOINT_FILE)
    if (bytes === undefined) return 0

    const saved = decodeCheckpoint(bytes)
    const found = await commonCheckpoint(saved, { folder, feed })
    const position = (found?.position ?? -1) + 1
    if (found !== undefined) readBack.restore(found.state)

    if (saved?.identity !== identity) {
      const reason = saved ? 'it belongs to another feed' : 'it is corrupt, or from another release'
      log.warn(`ignoring feed checkpoint; reading the feed from ${found ? 'an older one' : 'the start'}`, {
        reason,
      })
    } else if (found === saved) {
      log.info('resuming feed from checkpoint', { position })
    } else {
      log.warn('the feed has lost its newest records; reading it from an earlier position', {
        code: 'feed/truncated' satisfies FaultCode,
        lost: saved.position,
        position,
      })
    }
    return position
  }
}

/** Reads a checkpoint, by default the newest. Returns undefined if it is missing or cannot be decoded. */
export async function readCheckpoint(folder: Disk, file = CHECKPOINT_FILE): Promise<Checkpoint | undefined> {
  const bytes = await readOrDamaged(folder, file)
  return bytes && decodeCheckpoint(bytes)
}

/** Returns `newest` if it matches the feed, and otherwise the last of the older checkpoints that does. */
export async function commonCheckpoint(
  newest: Checkpoint | undefined,
  { folder, feed }: { readonly folder: Disk; readonly feed: RecordLog },
): Promise<Checkpoint | undefined> {
  const identity = await feed.identity()
  if (newest?.identity === identity && !(await hasLost(feed, newest))) return newest

  const older = await Promise.all(CHECKPOINT_SLOTS.map((slot) => readCheckpoint(folder, fileOf(slot))))
  const ofThisFeed = older.filter((checkpoint): checkpoint is Checkpoint => checkpoint?.identity === identity)
  return lastCommon(feed, ofThisFeed)
}

function fileOf(slot: number): string {
  return `${CHECKPOINT_FILE}.${slot}`
}

interface SaveDeps extends Deps {
  readonly clock: Clock
  readonly metrics: MasterMetrics
}

/**
 * Saves a checkpoint now and then periodically, until the signal is aborted. A disk error is retried at the
 * next interval.
 */
export async function saveCheckpoints(
  identity: string,
  { folder, readBack, log, clock, metrics }: SaveDeps,
  signal: AbortSignal,
): Promise<void> {
  let savedPosition: number | undefined
  for (; !signal.aborted; await clock.sleep(CHECKPOINT_INTERVAL_MS, signal)) {
    const checkpoint = createCheckpoint(identity, readBack)
    if (checkpoint === undefined || checkpoint.position === savedPosition) continue

    try {
      // Keep the previous checkpoint as one of the older ones, if one of their files (slots) is due for
      // replacement. Each slot is replaced half as often as the one before, so that their ages spread
      // exponentially.
      const { position } = checkpoint
      const previousPosition = savedPosition ?? (await readCheckpoint(folder))?.position ?? position
      const slot = checkpointSlot(previousPosition, position)
      if (slot !== undefined) {
        const previous = await readOrDamaged(folder, CHECKPOINT_FILE)
        if (previous !== undefined) await folder.replace(fileOf(slot), previous)
      }

      await folder.replace(CHECKPOINT_FILE, encodeCheckpoint(checkpoint))
      savedPosition = position
      metrics.checkpoint.set(position)
      log.recordJob?.('feed-checkpoint', 'succeeded')
    } catch (error) {
      log.recordJob?.('feed-checkpoint', 'failed')
      log.warn('cannot save feed checkpoint; retrying', {
        reason: messageOf(error),
      })
    }
  }
}

/**
 * Captures a checkpoint of `readBack`. Returns undefined until a record has been read, and the feed has its
 * generation record, which names its chain.
 */
export function createCheckpoint(identity: string, readBack: ReadBack): Checkpoint | undefined {
  const last = readBack.last()
  const state = readBack.state()
  return last && state && { identity, position: last.position, digest: digestOf(last.bytes), state }
}
