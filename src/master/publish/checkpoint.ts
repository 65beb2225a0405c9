/**
 * Saves what a master has read of the feed. After a restart the master reads only the newer records, also if the feed has dropped the old
 * ones. A checkpoint counts only if it is undamaged and the feed still has the last record that it names. Otherwise the master reads the feed
 * from its first record. The file is replaced as a whole, and an old one is still true, so a crash at any moment does no harm.
 */
import { keccak256 } from '#wasm/keccak.ts'
import { type Hex, toHex, utf8 } from '#lib/bytes.ts'
import { goText } from '#lib/go-text.ts'
import { messageOf } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import type { Disk } from '#io/storage/disk.ts'
import type { MasterMetrics } from '#master/metrics.ts'
import type { WhereFrom } from '#master/feed/feed-link.ts'
import type { ReadBack, ReadBackState } from '#master/feed/read-back.ts'

export const CHECKPOINT_FILE = 'feed-checkpoint'
const VERSION = 1
/** Interval between checkpoints. After a crash, the master rereads the records since the last one. */
const CHECKPOINT_INTERVAL_MS = 30_000

export interface Checkpoint {
  /** The feed's identity. */
  readonly identity: string
  /** The last record that was read. */
  readonly position: number
  readonly digest: Hex
  readonly state: ReadBackState
}

/** Two lines: the digest of the second, and JSON. */
export function encodeCheckpoint(checkpoint: Checkpoint): Uint8Array {
  const body = JSON.stringify({ version: VERSION, ...checkpoint }, (_, value: unknown) =>
    typeof value === 'bigint' ? { bigint: String(value) } : value,
  )
  return utf8(`${digestOf(utf8(body))}\n${body}`)
}

/** Undefined if the bytes are not a checkpoint, or are from another release. */
export function decodeCheckpoint(bytes: Uint8Array): Checkpoint | undefined {
  const text = goText(bytes)
  const body = text.slice(text.indexOf('\n') + 1)
  if (text !== `${digestOf(utf8(body))}\n${body}`) return undefined
  const { version, ...checkpoint } = JSON.parse(body, (_, value: { readonly bigint?: unknown } | null) =>
    typeof value?.bigint === 'string' ? BigInt(value.bigint) : value,
  ) as Checkpoint & { version: number }
  return version === VERSION ? checkpoint : undefined
}

interface Parts {
  /** The master's own. */
  readonly folder: Disk
  readonly readBack: ReadBack
  readonly log: Logger
}

/** Loads the checkpoint of the folder, if it was made from this log. */
export function resume({ folder, readBack, log }: Parts): WhereFrom {
  return async (feed: RecordLog, identity: string) => {
    const bytes = await folder.readAll(CHECKPOINT_FILE)
    if (bytes === undefined) return 0
    const found = decodeCheckpoint(bytes)
    const why =
      found === undefined ? 'it is damaged, or of another release' : await whyNot(found, feed, identity)
    if (found === undefined || why !== undefined) {
      log.warn('what was kept of the feed is not used: it is read from its first record', { why })
      return 0
    }
    readBack.restore(found.state)
    log.info('reads the feed on from where an earlier life kept it', { position: found.position + 1 })
    return found.position + 1
  }
}

async function whyNot(
  { identity, position, digest }: Checkpoint,
  feed: RecordLog,
  found: string,
): Promise<string | undefined> {
  if (identity !== found) return 'it is of another feed'
  const { first } = await feed.bounds()
  if (position < first) return undefined // dropped since; whether the next one is still there is seen when it is read
  const [record] = await feed.read(position, { maxBytes: 1 })
  return record !== undefined && digestOf(record.bytes) === digest
    ? undefined
    : 'the feed has another record in the place of the last one'
}

/** Saves a checkpoint now, and then at intervals until the signal is aborted. After an error of the disk the next interval tries again. */
export async function keepCheckpoints(
  identity: string,
  {
    folder,
    readBack,
    log,
    clock,
    metrics,
  }: Parts & { readonly clock: Clock; readonly metrics: MasterMetrics },
  signal: AbortSignal,
): Promise<void> {
  for (let kept: number | undefined; !signal.aborted; await clock.sleep(CHECKPOINT_INTERVAL_MS, signal)) {
    const checkpoint = checkpointOf(identity, readBack)
    if (checkpoint === undefined || checkpoint.position === kept) continue
    try {
      const { position } = checkpoint
      await folder.replace(CHECKPOINT_FILE, encodeCheckpoint(checkpoint))
      kept = position
      metrics.checkpoint.set(position)
    } catch (thrown) {
      log.warn('what was read of the feed could not be kept: it is tried again', {
        reason: messageOf(thrown),
      })
    }
  }
}

/** Undefined until a record was read. */
export function checkpointOf(identity: string, readBack: ReadBack): Checkpoint | undefined {
  const [last, state] = [readBack.last(), readBack.state()]
  return last && state && { identity, position: last.position, digest: digestOf(last.bytes), state }
}

function digestOf(bytes: Uint8Array): Hex {
  return toHex(keccak256(bytes))
}
