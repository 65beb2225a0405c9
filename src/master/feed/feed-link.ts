/**
 * The master's connection to the feed. It reads the log to its end before the first append, and then follows it. The connection may be lost at
 * any time. Then the log is opened again and read to its end before the next append. So the master learns whether an append of unknown outcome
 * has reached the feed. It also reads its last record again, because a feed that has lost records gives their positions to other ones.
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
  /** Identity of the log that was opened first; every later one must have it. */
  readonly identity: string
  /** One after another; gives the last position. On failure the outcome is unknown until `recover`.
   *  @throws Fault feed/lost while it is opened again, and whatever the log throws */
  append(records: readonly Uint8Array[]): Promise<number>
  /** Every record below has been taken. */
  position(): number
  /** The time at which the current connection had read to the feed's end. */
  openSinceMs(): number
  /** Everything that is on the feed now has been taken when this resolves. @throws like `append` */
  readToEnd(): Promise<void>
  /**
   * Like the log's `read`: records from `from` on, whether they were taken or not.
   * @throws whatever the log throws
   */
  read(from: number, options: { readonly maxBytes: number }): Promise<readonly LogRecord[]>
  /** Opens again with backoff and reads to the end; for ever until it works.
   *  @throws Fault feed/replaced, feed/too-old, what `take` throws, and the signal's reason */
  recover(signal: AbortSignal): Promise<void>
  /** Takes records as they come, recovering by itself, until the signal is aborted. */
  follow(signal: AbortSignal): Promise<void>
  close(): Promise<void>
}

export interface FeedLinkCollaborators {
  readonly openLog: () => Promise<RecordLog>
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly metrics: MasterMetrics
  readonly conditions: MasterConditions
}

/** Chooses the first position to read, before any record is read. */
export type WhereFrom = (log: RecordLog, identity: string) => Promise<number>

const fromTheFirst: WhereFrom = () => Promise.resolve(0)

/**
 * Opens and reads to the end, trying until it works. `take` is given every record once, in order, from the
 * chosen position on.
 * @throws Fault feed/too-old if the feed no longer has its first record, what `take` throws, and the signal's
 * reason
 */
export async function openFeedLink(
  take: (record: LogRecord) => void,
  parts: FeedLinkCollaborators,
  signal: AbortSignal,
  whereFrom: WhereFrom = fromTheFirst,
): Promise<FeedLink> {
  let current: RecordLog | undefined
  let identity: string | undefined
  let next = 0
  let last: LogRecord | undefined
  let openSinceMs = 0
  let recovering: Promise<void> | undefined

  /** Two readers may overlap after a recovery: each record counts once. */
  const takeNew = (records: readonly LogRecord[]): void => {
    for (const record of records) {
      if (record.position < next) continue
      next = record.position + 1
      last = record
      take(record)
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
        `the feed begins at position ${bounds.first}, and a master needs it from ${next} on: what it says of the cluster is gone. Copy the folder of a master that is well, or start it with --snapshots`,
        { from: next, first: bounds.first },
      )
    while (next < bounds.next) takeNew(await log().read(next, { maxBytes: READ_BYTES_MAX }))
  }
  const discard = async (unused: RecordLog | undefined): Promise<void> => {
    await unused?.close().catch((thrown: unknown) => {
      parts.log.debug('a lost feed did not close', { reason: messageOf(thrown) })
    })
  }
  const reopen = async (signal: AbortSignal): Promise<void> => {
    await discard(current)
    const opened = await parts.openLog()
    if (signal.aborted) return discard(opened) // the caller has left, so nobody else would close it
    current = opened
    const found = await current.identity()
    if (identity === undefined) next = await whereFrom(current, found)
    identity ??= found
    if (found !== identity)
      throw new Fault(
        'feed/replaced',
        'another feed stands at the same address: check --feed and --generation. If they are right, start again with an empty data directory',
        {
          identity,
          found,
        },
      )
    if (last !== undefined) await findAgain(last, current)
    await readToEnd()
    openSinceMs = parts.clock.nowMs()
  }
  const reopenUntilDone = async (signal: AbortSignal): Promise<void> => {
    for (let pauseMs = REOPEN_MS_MIN; ; pauseMs = Math.min(2 * pauseMs, REOPEN_MS_MAX)) {
      try {
        // An unreachable feed may not answer for a long time. A shutdown must not wait for it.
        await orAborted(reopen(signal), signal)
        return signal.throwIfAborted()
      } catch (thrown) {
        if (!isTransient(thrown)) throw thrown
        parts.conditions.set('feed/away', true, { reason: messageOf(thrown) })
      }
      await parts.clock.sleep(pauseMs * (0.75 + parts.random.unit() / 2), signal)
    }
  }
  /** A host that answers and refuses, for example because its disk is full, also gets a pause. */
  const reopenAgain = async (signal: AbortSignal): Promise<void> => {
    const sinceMs = parts.clock.nowMs() - openSinceMs
    if (sinceMs < REOPEN_MS_MIN) await parts.clock.sleep(REOPEN_MS_MIN - sinceMs, signal)
    await reopenUntilDone(signal)
  }
  const recover = (signal: AbortSignal): Promise<void> => {
    if (recovering === undefined) parts.metrics.feedReconnects.add(1)
    recovering ??= reopenAgain(signal).finally(() => {
      recovering = undefined
    })
    return recovering
  }

  const refuseWhileRecovering = (): void => {
    if (recovering !== undefined) throw new Fault('feed/lost', 'the feed is being opened again')
  }

  try {
    await reopenUntilDone(signal)
  } catch (thrown) {
    await discard(current)
    throw thrown
  }
  parts.conditions.set('feed/away', false)
  assert(identity !== undefined, 'an opened feed has an identity')
  return {
    identity,
    async append(records) {
      // The records to append were chosen before the recovery read the newest ones.
      refuseWhileRecovering()
      try {
        const positions = await log().append(records)
        parts.conditions.set('feed/away', false)
        return positions.at(-1) ?? next
      } catch (thrown) {
        // A host that refuses still answers, so the condition lasts until an append succeeds.
        if (isTransient(thrown)) parts.conditions.set('feed/away', true, { reason: messageOf(thrown) })
        throw thrown
      }
    },
    position: () => next,
    openSinceMs: () => openSinceMs,
    async readToEnd() {
      refuseWhileRecovering() // the new log may not be checked yet
      await readToEnd()
    },
    read: (from, options) => log().read(from, options),
    recover,
    async follow(signal) {
      while (!signal.aborted) {
        const followed = log()
        try {
          for await (const records of followed.tail(next, signal)) takeNew(records)
        } catch (thrown) {
          if (signal.aborted) return
          if (!isTransient(thrown)) throw thrown
          if (followed === current || recovering !== undefined) await recover(signal)
        }
      }
    },
    close: () => log().close(),
  }
}

/**
 * A feed that is only shorter gets another try, because a broker that is cut off from the others reports an
 * old end.
 * @throws Fault feed/damaged, feed/replaced
 */
async function findAgain({ position, bytes }: LogRecord, log: RecordLog): Promise<void> {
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
      `the feed has lost records: position ${position} holds another one than this master has read. Start the master again`,
      { position },
    )
}

/**
 * Reopening fixes faults of the connection and of the host's disk. It does not fix faults of this master's
 * place on the feed, bad records, or bugs.
 */
export function isTransient(thrown: unknown): boolean {
  const code = faultCode(thrown) ?? ''
  return TRANSIENT.some((area) => code.startsWith(area)) && !FINAL.includes(code)
}
const TRANSIENT: readonly string[] = ['feed/', 'net/', 'disk/']
const FINAL: readonly string[] = ['feed/replaced', 'feed/too-old', 'feed/foreign']
