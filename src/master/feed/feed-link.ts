/**
 * The master's connection to the feed. It reads the log to its end before the first append, and then tails
 * it.
 *
 * After a lost connection it reopens the log and again reads to the end before the next append, which reveals
 * whether an append with an unknown outcome reached the feed. It also re-reads the last record that it saw,
 * because a feed that has lost records reuses their positions.
 */
import { assert } from '#base/lib/assert.ts'
import { digestOf, hasLost } from '#cluster/feed/codec/truncation.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import { orAborted } from '#base/lib/abort.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Random } from '#base/io/random.ts'
import { missingRecord } from '#base/io/record-log/read-range.ts'
import type { LogBounds, LogRecord, RecordLog } from '#base/io/record-log/record-log.ts'
import type { MasterConditions, MasterMetrics } from '#master/metrics.ts'

const READ_BYTES_MAX = 8 * 1024 * 1024
/** The bounds of the backoff between attempts to open the feed. */
const REOPEN_MS_MIN = 100
const REOPEN_MS_MAX = 1_000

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

/** A connection to the feed that reconnects, and delivers each record once. */
export class FeedLink {
  readonly #onRecord: (record: LogRecord) => void
  readonly #deps: FeedLinkDeps
  readonly #chooseStart: ChooseStartPosition

  /** The current connection. */
  #current: RecordLog | undefined
  #identity: string | undefined
  #openSinceMs = 0

  /** The position of the next record to deliver. */
  #next = 0
  /** The last record that was delivered. */
  #last: LogRecord | undefined

  /** The recovery in progress, which all callers of `recover` share. */
  #recovering: Promise<void> | undefined
  /** Set once the feed is known to have lost records that were delivered. */
  #isTruncated = false

  /**
   * Opens the feed and reads it to the end, retrying until that succeeds. `onRecord` receives each record once
   * and in order, from the chosen start position.
   *
   * @throws Fault feed/too-old if the feed has dropped the record at that position, the errors of `onRecord`,
   *   and the signal's reason
   */
  static async open(
    onRecord: (record: LogRecord) => void,
    deps: FeedLinkDeps,
    signal: AbortSignal,
    chooseStart: ChooseStartPosition = fromFirstRecord,
  ): Promise<FeedLink> {
    const link = new FeedLink(onRecord, deps, chooseStart)
    try {
      await link.#reopenUntilDone(signal)
    } catch (error) {
      await link.#discard(link.#current)
      throw error
    }

    deps.conditions.set('feed/unreachable', false)
    return link
  }

  private constructor(
    onRecord: (record: LogRecord) => void,
    deps: FeedLinkDeps,
    chooseStart: ChooseStartPosition,
  ) {
    this.#onRecord = onRecord
    this.#deps = deps
    this.#chooseStart = chooseStart
  }

  /** The unique ID of the log that was opened first. Every reopened log must have the same one. */
  get identity(): string {
    assert(this.#identity !== undefined, 'an opened feed has an identity')
    return this.#identity
  }

  /**
   * Appends records in order and returns the last position. After a failure the outcome is unknown until
   * `recover`.
   *
   * @throws Fault feed/lost while reconnecting, and the errors of the record log
   */
  async append(records: readonly Uint8Array[]): Promise<number> {
    // Reject the append during a recovery, because its records were chosen without the newest ones on the
    // feed.
    this.#rejectWhileRecovering()

    try {
      const positions = await this.#log().append(records)
      this.#deps.conditions.set('feed/unreachable', false)
      return positions.at(-1) ?? this.#next
    } catch (error) {
      // Set the condition here, and clear it only when an append succeeds, because a feed host that rejects
      // appends may still accept connections.
      if (isTransient(error))
        this.#deps.conditions.set('feed/unreachable', true, { reason: messageOf(error) })
      throw error
    }
  }

  /** Returns the next position to read. All earlier records have been delivered. */
  position(): number {
    return this.#next
  }

  /** Returns the time at which the current connection caught up with the end of the feed. */
  openSinceMs(): number {
    return this.#openSinceMs
  }

  /**
   * Resolves once every record that is on the feed now has been delivered.
   *
   * @throws the same errors as `append`
   */
  async readToEnd(): Promise<void> {
    // Do not read during a recovery, because the reopened log may not have been checked for lost records yet.
    this.#rejectWhileRecovering()
    await this.#deliverToEnd()
  }

  /**
   * Reads records starting at `from`, whether or not they were already delivered.
   *
   * @throws the errors of the record log
   */
  read(from: number, options: { readonly maxBytes: number }): Promise<readonly LogRecord[]> {
    return this.#log().read(from, options)
  }

  /** @throws the errors of the record log */
  bounds(): Promise<LogBounds> {
    return this.#log().bounds()
  }

  /**
   * Reconnects and reads to the end, retrying forever with backoff.
   *
   * @throws Fault feed/replaced, feed/truncated, feed/too-old, the errors of `onRecord`, and the signal's reason
   */
  recover(signal: AbortSignal): Promise<void> {
    if (this.#recovering === undefined) this.#deps.metrics.feedReconnects.add(1)
    this.#recovering ??= this.#reopenAfterDelay(signal).finally(() => {
      // Stay in recovery for good if the feed has lost records, so that nothing derived from them is
      // appended.
      if (!this.#isTruncated) this.#recovering = undefined
    })
    return this.#recovering
  }

  /** Delivers new records until the signal is aborted, reconnecting as needed. */
  async follow(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      const followed = this.#log()
      try {
        for await (const records of followed.tail(this.#next, signal)) this.#deliverNew(records)
      } catch (error) {
        if (signal.aborted) return
        if (!isTransient(error)) throw error

        // Reconnect, unless the failed connection has already been replaced by a finished recovery.
        if (followed === this.#current || this.#recovering !== undefined) await this.recover(signal)
      }
    }
  }

  close(): Promise<void> {
    return this.#log().close()
  }

  /** Delivers records, skipping duplicates: two readers may overlap after a recovery. */
  #deliverNew(records: readonly LogRecord[]): void {
    for (const record of records) {
      if (record.position < this.#next) continue
      this.#next = record.position + 1
      this.#last = record
      this.#onRecord(record)
    }
  }

  #log(): RecordLog {
    assert(this.#current !== undefined, 'the feed was opened once')
    return this.#current
  }

  /** Reads and delivers the records up to the current end of the feed. */
  async #deliverToEnd(): Promise<void> {
    const bounds = await this.#log().bounds()
    if (bounds.first > this.#next)
      throw new Fault(
        'feed/too-old',
        `the feed starts at position ${bounds.first}, but this master needs it from ${this.#next}, so the cluster's history is lost: start with --snapshots, or copy the data directory of a healthy, stopped master with cp --sparse=always`,
        { from: this.#next, first: bounds.first },
      )

    while (this.#next < bounds.next) {
      const records = await this.#log().read(this.#next, { maxBytes: READ_BYTES_MAX })
      if (records.length === 0) throw missingRecord(this.#next)
      this.#deliverNew(records)
    }
  }

  /** Closes a connection that is no longer used, and only logs an error. */
  async #discard(unused: RecordLog | undefined): Promise<void> {
    await unused?.close().catch((error: unknown) => {
      this.#deps.log.debug('cannot close lost feed connection', { reason: messageOf(error) })
    })
  }

  /** Replaces the connection, checks that it leads to the same feed with the same records, and reads to the end. */
  async #reopen(signal: AbortSignal): Promise<void> {
    await this.#discard(this.#current)
    const opened = await this.#deps.openLog()
    // Close the new connection if the caller has given up meanwhile, because nobody else would.
    if (signal.aborted) return this.#discard(opened)
    this.#current = opened
    opened.watchQuota?.((quota) =>
      this.#deps.conditions.set('feed/throttled', quota !== undefined, { quota }),
    )

    const found = await this.#current.identity()
    if (this.#identity === undefined) this.#next = await this.#chooseStart(this.#current, found)
    this.#identity ??= found
    if (found !== this.#identity)
      throw new Fault(
        'feed/replaced',
        "a different feed is now at this address: check --feed, and the mounts of the feed's host. If the old feed is gone, start a new generation",
        {
          identity: this.#identity,
          found,
        },
      )

    if (this.#last !== undefined) await this.#verify(this.#last)
    await this.#deliverToEnd()
    this.#openSinceMs = this.#deps.clock.nowMs()
  }

  /**
   * Checks that the feed still has a record that was delivered earlier.
   *
   * @throws Fault feed/truncated if it has not, because all that the master has derived from the lost records
   * is invalid
   */
  async #verify({ position, bytes }: LogRecord): Promise<void> {
    if (!(await hasLost(this.#log(), { position, digest: digestOf(bytes) }))) return

    this.#isTruncated = true
    this.#deps.conditions.set('feed/unreachable', false)
    this.#deps.conditions.set('feed/truncated', true, { position })
    throw new Fault(
      'feed/truncated',
      `the feed has lost its newest records, including position ${position}: this master exits, and publishes those blocks again when it is restarted`,
      { position },
    )
  }

  /** Reopens the feed, and retries transient errors with exponential backoff. */
  async #reopenUntilDone(signal: AbortSignal): Promise<void> {
    for (let pauseMs = REOPEN_MS_MIN; ; pauseMs = Math.min(2 * pauseMs, REOPEN_MS_MAX)) {
      try {
        // Stop waiting once the signal is aborted, because an unreachable feed may not respond for a long
        // time.
        await orAborted(this.#reopen(signal), signal)
        this.#deps.conditions.set('feed/damaged', false)
        return signal.throwIfAborted()
      } catch (error) {
        if (!isTransient(error)) throw error
        this.#deps.conditions.set('feed/damaged', faultCode(error) === 'feed/damaged', {
          reason: messageOf(error),
        })
        this.#deps.conditions.set('feed/unreachable', true, { reason: messageOf(error) })
      }

      // Pause with a jitter of ±25 %.
      await this.#deps.clock.sleep(pauseMs * (0.75 + this.#deps.random.unit() / 2), signal)
    }
  }

  /**
   * Reopens the feed, but not sooner than `REOPEN_MS_MIN` after it was last opened. A host may accept
   * connections but reject appends, as when its disk is full, and the master would otherwise reconnect
   * without a pause.
   */
  async #reopenAfterDelay(signal: AbortSignal): Promise<void> {
    const sinceMs = this.#deps.clock.nowMs() - this.#openSinceMs
    if (sinceMs < REOPEN_MS_MIN) await this.#deps.clock.sleep(REOPEN_MS_MIN - sinceMs, signal)
    await this.#reopenUntilDone(signal)
  }

  #rejectWhileRecovering(): void {
    if (this.#recovering !== undefined) throw new Fault('feed/lost', 'reconnecting to the feed')
  }
}

/**
 * Returns whether reconnecting can fix an error. It fixes faults of the connection and of the host's disk,
 * but not a wrong feed or position, bad records, or bugs.
 */
export function isTransient(error: unknown): boolean {
  const code = faultCode(error)
  if (code === undefined) return false

  return TRANSIENT.some((area) => code.startsWith(area)) && !PERMANENT.includes(code)
}

/** The prefixes of the fault codes that reconnecting can fix, except for the codes in `PERMANENT`. */
const TRANSIENT: readonly string[] = ['feed/', 'net/', 'disk/']
const PERMANENT: readonly FaultCode[] = ['feed/replaced', 'feed/truncated', 'feed/too-old', 'feed/foreign']
