/**
 * A `RecordLog` on Kafka: one topic with one partition, whose offsets are the feed positions.
 *
 * Readers use no consumer group and can start at any position. The topic's UUID distinguishes it from a later
 * topic of the same name. Each record carries a checksum in its headers, because Kafka clients do not verify
 * one on read. No failed request is retried: the caller opens a new log, and reads back any append whose outcome
 * is unknown. Only an empty fetch below the end is repeated.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { Fault } from '#base/lib/fault.ts'
import { orAborted } from '#base/lib/abort.ts'
import type {
  LogBounds,
  LogRecord,
  LogSegment,
  QuotaListener,
  TrimmableLog,
} from '#base/io/record-log/record-log.ts'
import type { KafkaSecurity } from './address.ts'
import type { BrokerDeps } from './broker.ts'
import { verifyChecksum, withChecksum } from './checksum-header.ts'
import { openKafkaClient } from './client.ts'
import { BATCH_BYTES_MAX, FETCH_BYTES_MAX } from './limits.ts'
import type { Channel, KafkaPartition, KafkaRecord } from './partition.ts'
import { openTopic, type TopicOptions } from './topic.ts'
import { batchesOf } from '#base/io/record-log/batches.ts'
import { equalBytes } from '#base/lib/bytes.ts'

/** How long a broker holds a fetch open while there are no new records. */
const FETCH_WAIT_MS = 1_000
/** The wait of a fetch for existing records, to which the broker responds immediately. */
const NO_WAIT_MS = 0
/** How often a record that exists is fetched in vain before the read fails. */
const EMPTY_FETCHES_MAX = 20
/** The pause before each of these but the second. The connection also waits for any throttle time. */
const EMPTY_FETCH_PAUSE_MS = 100

export interface KafkaLogOptions extends KafkaSecurity, TopicOptions, BrokerDeps {
  readonly brokers: readonly string[]
}

/**
 * Opens a feed on Kafka, after checking its topic or, with `mayCreate`, creating it.
 *
 * @throws Fault feed/lost, feed/rejected, feed/topic-missing, feed/topic-settings
 */
export async function openKafkaRecordLog(options: KafkaLogOptions): Promise<TrimmableLog> {
  const client = openKafkaClient(options.brokers, options, options)
  try {
    return new KafkaLog(await openTopic(client, options))
  } catch (error) {
    await client.close()
    throw error
  }
}

class KafkaLog implements TrimmableLog {
  readonly #partition: KafkaPartition
  /** The record with the highest position that was read so far, with which `#checkNewestRead` detects lost records. */
  #newestRead: KafkaRecord | undefined
  /** The checks of `#newestRead` that are under way, by channel. */
  readonly #checks = new Map<Channel, Promise<void>>()

  constructor(partition: KafkaPartition) {
    this.#partition = partition
  }

  async append(records: readonly Uint8Array[]): Promise<readonly number[]> {
    const positions: number[] = []
    for (const batch of batchesOf(records, BATCH_BYTES_MAX)) {
      await this.#prepare('appends')
      const first = await this.#partition.append(batch.map(withChecksum))
      for (let i = 0; i < batch.length; i++) positions.push(first + i)
    }
    return positions
  }

  async read(from: number, { maxBytes }: { readonly maxBytes: number }): Promise<readonly LogRecord[]> {
    const limits = { maxBytes, waitMs: NO_WAIT_MS }
    const fetched = await this.#fetchIfExists(from, () =>
      this.#fetchInRange(from, true, () => this.#fetch('reads', from, limits)),
    )

    // Apply the size limit here, because Kafka returns whole batches, which may exceed `maxBytes`.
    const out: LogRecord[] = []
    let bytes = 0
    for (const record of fetched) {
      bytes += record.value.length
      if (bytes > maxBytes && out.length > 0) break
      out.push(verifyChecksum(record))
    }
    return out
  }

  async *tail(from: number, signal: AbortSignal): AsyncGenerator<readonly LogRecord[]> {
    const channel = Symbol('tail')
    let next = from
    try {
      while (!signal.aborted) {
        const fetching = this.#fetchInRange(next, false, () =>
          this.#fetch(channel, next, { maxBytes: FETCH_BYTES_MAX, waitMs: FETCH_WAIT_MS }),
        )
        const fetched = (await orAborted(fetching, signal)) ?? []
        if (fetched.length === 0) continue

        next = (fetched.at(-1) as KafkaRecord).position + 1
        yield fetched.map(verifyChecksum)
      }
    } finally {
      this.#partition.release(channel)
    }
  }

  bounds(): Promise<LogBounds> {
    return this.#partition.offsets()
  }

  async identity(): Promise<string> {
    return this.#partition.id
  }

  watchQuota(listener: QuotaListener): void {
    this.#partition.watchQuota(listener)
  }

  async trim(before: number): Promise<LogBounds> {
    const { first, next } = await this.bounds()
    if (before > next)
      throw new Fault('feed/trim', `position ${before} is not on the feed yet: it ends at ${next}`)
    if (before > first) await this.#partition.trim(before)
    return this.bounds()
  }

  /**
   * Returns the whole partition as one segment, because Kafka trims at any position and hides its own segment
   * files.
   */
  async segments(): Promise<readonly LogSegment[]> {
    const [bounds, bytes] = await Promise.all([this.bounds(), this.#partition.bytes()])
    return bytes === undefined ? [] : [{ ...bounds, bytes, startedMs: undefined }]
  }

  close(): Promise<void> {
    return this.#partition.close()
  }

  async #fetch(...[channel, from, limits]: Parameters<KafkaPartition['fetch']>): Promise<KafkaRecord[]> {
    await this.#prepare(channel)
    const records = await this.#partition.fetch(channel, from, limits)
    const last = records.at(-1)
    if (last !== undefined && last.position > (this.#newestRead?.position ?? -1)) this.#newestRead = last
    return records
  }

  /**
   * Repeats a fetch until it returns records. Returns none only if the feed ends at or before `from`.
   *
   * @throws Fault feed/lost if the broker keeps withholding the record
   */
  async #fetchIfExists(from: number, fetch: () => Promise<KafkaRecord[]>): Promise<KafkaRecord[]> {
    for (let attempt = 0; attempt < EMPTY_FETCHES_MAX; attempt++) {
      if (attempt > 1) await sleep(EMPTY_FETCH_PAUSE_MS)

      const fetched = await fetch()
      if (fetched.length > 0 || from >= (await this.bounds()).next) return fetched
    }
    throw new Fault(
      'feed/lost',
      `the brokers have position ${from}, but do not return it: check their quotas and tiered storage`,
      { from },
    )
  }

  /**
   * Runs `#checkNewestRead` if a channel, one of the named connections to the partition's leader, is about to
   * connect. The channel carries no other request until that check has passed.
   */
  async #prepare(channel: Channel): Promise<void> {
    if (this.#checks.has(channel) || this.#partition.isConnected(channel)) return this.#checks.get(channel)

    const check = this.#checkNewestRead(channel)
    this.#checks.set(channel, check)
    try {
      await check
    } catch (error) {
      this.#partition.release(channel)
      throw error
    } finally {
      this.#checks.delete(channel)
    }
  }

  /**
   * Checks that the newest record read so far is still on the feed. A broker may have restarted since the last
   * request, and lost its newest records.
   *
   * @throws Fault feed/lost, upon which the caller opens a new log and compares it with what it has read
   */
  async #checkNewestRead(channel: Channel): Promise<void> {
    if (this.#newestRead === undefined) return
    const { position, value } = this.#newestRead
    const { first, next } = await this.bounds()
    if (position < first) return

    const limits = { maxBytes: 1, waitMs: NO_WAIT_MS }
    const fetch = () => this.#partition.fetch(channel, position, limits)
    const [found] = position < next ? await this.#fetchIfExists(position, fetch) : []
    if (found !== undefined && equalBytes(found.value, value)) return

    throw new Fault('feed/lost', `the brokers have lost the record at position ${position}`, { position })
  }

  /**
   * Runs a fetch and classifies an "out of range" error, which Kafka reports both past the end and before the
   * first retained record.
   *
   * @param mayBeBeyond return no records, instead of failing, if `from` is past the end
   */
  async #fetchInRange(
    from: number,
    mayBeBeyond: boolean,
    fetch: () => Promise<KafkaRecord[]>,
  ): Promise<KafkaRecord[]> {
    try {
      return await fetch()
    } catch (error) {
      if (!(error instanceof Fault) || error.code !== 'feed/too-old') throw error
      const bounds = await this.bounds()
      if (from > bounds.next && mayBeBeyond) return []
      throw outOfRangeFault(from, bounds)
    }
  }
}

/**
 * Returns the Fault for a position that a broker rejected as out of range, based on the bounds that the
 * leader has reported since.
 */
export function outOfRangeFault(from: number, { first, next }: LogBounds): Fault {
  const detail = { from, first, next }
  if (from > next)
    return new Fault(
      'feed/lost',
      `the feed ends at position ${next - 1}, but ${from - 1} was read before: the brokers have lost records`,
      detail,
    )
  if (from < first)
    return new Fault(
      'feed/too-old',
      `the feed no longer has position ${from}: it starts at ${first}, and older records were deleted`,
      detail,
    )

  // The position is in range now, so the leader must have changed between the fetch and the request for the bounds.
  return new Fault(
    'feed/lost',
    `a broker that is behind the leader does not have position ${from} yet`,
    detail,
  )
}
