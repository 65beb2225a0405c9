/**
 * The master's connection to the feed. It reads the log to its end before the first append, and then tails
 * it.
 *
 * After a lost connection it reopens the log and again reads to the end before the next append, which reveals
 * whether an append with an unknown outcome reached the feed. It also re-reads the last record that it saw,
 * because a feed that has lost records reuses their positions.
 */
import { assert } from '#lib/assert.ts'
import { equalBytes } from '#lib/bytes.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import { orAborted } from '#lib/abort.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Random } from '#io/random.ts'
import type { LogRecord, RecordLog } from '#io/record-log/record-log.ts'
import type { MasterConditions, MasterMetrics } from '#master/metrics.ts'

const READ_BYTES_MAX = 8 * 1024 * 1024
const REOPEN_MS_MIN = 100
const REOPEN_MS_MAX = 5_000

export interface FeedLink {
  /** Identity of the log that was opened first. Every reopened log must have the same one. */
  readonly identity: string
  /**
   * Appends records in order and returns the last position. After a failure the outcome is unknown until
   * `recover`.
   *
   * @throws Fault feed/lost while reconnecting, and the errors of the record log
   */
  append(records: readonly Uint8Array[]): Promise<number>
  /** Returns the next position to read. All earlier records have been delivered. */
  position(): number
  /** Returns the time at which the current connection caught up with the end of the feed. */
  openSinceMs(): number
  /**
   * Resolves once every record that is on the feed now has been delivered.
   *
   * @throws the same errors as `append`
   */
  readToEnd(): Promise<void>
  /**
   * Reads records starting at `from`, whether or not they were already delivered.
   *
   * @throws the errors of the record log
   */
  read(from: number, options: { readonly maxBytes: number }): Promise<readonly LogRecord[]>
  /**
   * Reconnects and reads to the end, retrying forever with backoff.
   *
   * @throws Fault feed/replaced, feed/too-old, the errors of `onRecord`, and the signal's reason
   */
  recover(signal: AbortSignal): Promise<void>
  /** Delivers new records until the signal is aborted, reconnecting as needed. */
  follow(signal: AbortSignal): Promise<void>
  close(): Promise<void>
}

export interface FeedLinkDeps {
  readonly openLog: () => Promise<RecordLog>
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly metrics: MasterMetrics
  readonly conditions: MasterConditions
}

/** Chooses the first position to read, before any record is read. */
export type ChooseStartPosition = (log: RecordLog, identity: string) => Promise<number>

const fromFirstRecord: ChooseStartPosition = () => Promise.resolve(0)

/**
 * Opens the feed and reads it to the end, retrying until that succeeds. `onRecord` receives each record once
 * and in order, from the chosen start position.
 *
 * @throws Fault feed/too-old if the feed has dropped the record at that position, the errors of `onRecord`,
 *   and the signal's reason
 */
export async function openFeedLink(
  onRecord: (record: LogRecord) => void,
  deps: FeedLinkDeps,
  signal: AbortSignal,
  chooseStart: ChooseStartPosition = fromFirstRecord,
): Promise<FeedLink> {
  let current: RecordLog | undefined
  let identity: string | undefined
  let next = 0
  let last: LogRecord | undefined
  let openSinceMs = 0
  let recovering: Promise<void> | undefined

  /** Delivers records, skipping duplicates: two readers may overlap after a recovery. */
  const deliverNew = (records: readonly LogRecord[]): void => {
    for (const record of records) {
      if (record.position < next) continue
      next = record.position + 1
      last = record
      onRecord(record)
    }
  }
  const log = (): RecordLog => {
    assert(current !== undefined, 'the feed was opened once')
    return current
  }
  const readToEnd = async (): Promise<void> => {
    const bounds = await log().bounds()
    if (bounds.first > next)
      throw new Fault(
        'feed/too-old',
        `the feed starts at position ${bounds.first}, but this master needs it from ${next}, so the cluster's history is lost: copy the data directory of a healthy master, or start with --snapshots`,
        { from: next, first: bounds.first },
      )
    while (next < bounds.next) deliverNew(await log().read(next, { maxBytes: READ_BYTES_MAX }))
  }
  const discard = async (unused: RecordLog | undefined): Promise<void> => {
    await unused?.close().catch((error: unknown) => {
      deps.log.debug('cannot close lost feed connection', { reason: messageOf(error) })
    })
  }
  const reopen = async (signal: AbortSignal): Promise<void> => {
    await discard(current)
    const opened = await deps.openLog()
    if (signal.aborted) return discard(opened) // the caller has left, so nobody else would close it
    current = opened
    const found = await current.identity()
    if (identity === undefined) next = await chooseStart(current, found)
    identity ??= found
    if (found !== identity)
      throw new Fault(
        'feed/replaced',
        'a different feed is now at this address: check --feed and --generation, and if they are correct, restart with an empty data directory',
        {
          identity,
          found,
        },
      )
    if (last !== undefined) await verifyLastRecord(last, current)
    await readToEnd()
    openSinceMs = deps.clock.nowMs()
  }
  const reopenUntilDone = async (signal: AbortSignal): Promise<void> => {
    for (let pauseMs = REOPEN_MS_MIN; ; pauseMs = Math.min(2 * pauseMs, REOPEN_MS_MAX)) {
      try {
        // An unreachable feed may not respond for a long time. A shutdown must not wait for it.
        await orAborted(reopen(signal), signal)
        return signal.throwIfAborted()
      } catch (error) {
        if (!isTransient(error)) throw error
        deps.conditions.set('feed/unreachable', true, { reason: messageOf(error) })
      }
      await deps.clock.sleep(pauseMs * (0.75 + deps.random.unit() / 2), signal)
    }
  }
  /**
   * Waits before reopening, because a host may accept connections but reject appends, for example when its
   * disk is full.
   */
  const reopenAfterDelay = async (signal: AbortSignal): Promise<void> => {
    const sinceMs = deps.clock.nowMs() - openSinceMs
    if (sinceMs < REOPEN_MS_MIN) await deps.clock.sleep(REOPEN_MS_MIN - sinceMs, signal)
    await reopenUntilDone(signal)
  }
  const recover = (signal: AbortSignal): Promise<void> => {
    if (recovering === undefined) deps.metrics.feedReconnects.add(1)
    recovering ??= reopenAfterDelay(signal).finally(() => {
      recovering = undefined
    })
    return recovering
  }

  const rejectWhileRecovering = (): void => {
    if (recovering !== undefined) throw new Fault('feed/lost', 'reconnecting to the feed')
  }

  try {
    await reopenUntilDone(signal)
  } catch (error) {
    await discard(current)
    throw error
  }
  deps.conditions.set('feed/unreachable', false)
  assert(identity !== undefined, 'an opened feed has an identity')
  return {
    identity,
    async append(records) {
      // The records to append were chosen before the recovery read the newest ones.
      rejectWhileRecovering()
      try {
        const positions = await log().append(records)
        deps.conditions.set('feed/unreachable', false)
        return positions.at(-1) ?? next
      } catch (error) {
        // A host that rejects appends still accepts connections, so the condition lasts until an append
        // succeeds.
        if (isTransient(error)) deps.conditions.set('feed/unreachable', true, { reason: messageOf(error) })
        throw error
      }
    },
    position: () => next,
    openSinceMs: () => openSinceMs,
    async readToEnd() {
      rejectWhileRecovering() // the new log may not be checked yet
      await readToEnd()
    },
    read: (from, options) => log().read(from, options),
    recover,
    async follow(signal) {
      while (!signal.aborted) {
        const followed = log()
        try {
          for await (const records of followed.tail(next, signal)) deliverNew(records)
        } catch (error) {
          if (signal.aborted) return
          if (!isTransient(error)) throw error
          if (followed === current || recovering !== undefined) await recover(signal)
        }
      }
    },
    close: () => log().close(),
  }
}

/**
 * Verifies that the feed still has the last record that was read. A feed that is merely shorter causes a
 * retry, because a partitioned broker reports a stale end.
 *
 * @throws Fault feed/damaged, feed/replaced
 */
async function verifyLastRecord({ position, bytes }: LogRecord, log: RecordLog): Promise<void> {
  if (position < (await log.bounds()).first) return
  const [found] = await log.read(position, { maxBytes: 1 })
  if (found === undefined)
    throw new Fault(
      'feed/damaged',
      `the feed ends before position ${position}, which this master has read. If its newest records are lost for good, restart the masters`,
      { position },
    )
  if (!equalBytes(found.bytes, bytes))
    throw new Fault(
      'feed/replaced',
      `the feed has lost records: position ${position} now holds a different record than this master read. Restart the master`,
      { position },
    )
}

/**
 * Returns whether reconnecting can fix an error. It fixes faults of the connection and of the host's disk,
 * but not a wrong feed or position, bad records, or bugs.
 */
export function isTransient(error: unknown): boolean {
  const code = faultCode(error) ?? ''
  return TRANSIENT.some((area) => code.startsWith(area)) && !PERMANENT.includes(code)
}
const TRANSIENT: readonly string[] = ['feed/', 'net/', 'disk/']
const PERMANENT: readonly string[] = ['feed/replaced', 'feed/too-old', 'feed/foreign']
