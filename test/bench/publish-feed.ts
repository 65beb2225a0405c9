/**
 * Feed helpers for the publish benchmark: they record when each frame arrives on the feed, and measure a bare
 * append and tail of the same bytes as a baseline.
 */
import { NO_SECURITY } from '#test/support/cluster.ts'
import { feedOpener } from '#runtime/feed.ts'
import { join } from 'node:path'
import { openKafkaRecordLog } from '#feed/kafka/record-log.ts'
import type { LogRecord, RecordLog } from '#io/record-log/record-log.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { type KafkaBroker, makeBrokers } from '#test/support/kafka-broker.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { choiceFlag } from '#tools/flags.ts'
import { decodeRecord } from '#feed/codec/record.ts'
import type { BenchOptions } from './bench.ts'

const FEED_WAIT_MS = 30_000

export const FEEDS = ['embedded', 'kafka'] as const
export type FeedKind = (typeof FEEDS)[number]

/** Lists the selected feeds that are available here. --feed selects one, and --quick the embedded one. */
export function feedsOf({ flags, quick, log }: BenchOptions): readonly FeedKind[] {
  const wanted = choiceFlag(flags, 'feed', FEEDS) ?? (quick ? 'embedded' : undefined)
  const chosen = FEEDS.filter((feed) => (wanted ?? feed) === feed)
  const missing = needs('kafka').skip
  if (missing === undefined || !chosen.includes('kafka')) return chosen
  log(`skipped: ${missing}`)
  return chosen.filter((feed) => feed !== 'kafka')
}

export interface Published {
  readonly number: number
  /** Time at which the frame's last part was read. */
  readonly atMs: number
  /** The frame's parts, and the other records of the same batches. */
  readonly records: readonly Uint8Array[]
}

export interface FeedWatch {
  /** Waits for the next block whose frame is complete for the first time. */
  next(): Promise<Published>
  close(): Promise<void>
}

/** Tails the feed continuously from its end, so that each block is timestamped on arrival. */
export async function openFeedWatch(openLog: () => Promise<RecordLog>): Promise<FeedWatch> {
  const log = await waitFor('a master to create the feed topic', FEED_WAIT_MS, openLog)
  const stop = new AbortController()
  const from = (await log.bounds()).next
  const seen = new Set<string>()
  const arrived: Published[] = []
  let wake = (): void => {}
  const follow = async (): Promise<void> => {
    for await (const batch of log.tail(from, stop.signal)) {
      const atMs = performance.now()
      const records = batch.map(({ bytes }) => bytes)
      for (const { body } of records.map(decodeRecord)) {
        if (body.kind !== 'framePart' || body.index < body.count - 1 || seen.has(body.block.hash)) continue
        seen.add(body.block.hash)
        arrived.push({ number: body.block.number, atMs, records })
      }
      wake()
    }
  }
  const followed = follow()
  followed.catch(() => {}) // the next caller gets the error
  return {
    async next() {
      while (arrived.length === 0)
        await Promise.race([new Promise<void>((resolve) => (wake = resolve)), followed])
      return arrived.shift() as Published
    },
    async close() {
      stop.abort()
      await log.close()
    },
  }
}

export interface BareFeed {
  /** Appends the records, and returns the milliseconds until another connection has read the last of them. */
  appendAndTail(records: readonly Uint8Array[]): Promise<number>
  stop(): Promise<void>
}

/** The cluster's feed, and a second feed of the same kind without other users. */
export interface BenchFeed {
  /** Undefined if the cluster starts its own feed host. */
  readonly address: string | undefined
  openBare(): Promise<RecordLog>
  stop(): Promise<void>
}

export async function startEmbedded(dir: string): Promise<BenchFeed> {
  const address = `unix:${join(dir, 'bare.sock')}`
  const host = new DroverProcess('feed', 'serve', '--datadir', join(dir, 'bare'), '--listen', address)
  await host.start()
  return {
    address: undefined,
    openBare: () => feedOpener(address, NO_SECURITY, { chainId: 0, mayCreate: false })(),
    stop: () => host.stop(),
  }
}

/** Starts one broker with two topics. */
export async function startKafka(): Promise<BenchFeed> {
  const { brokers, end } = await makeBrokers(1)
  const broker = brokers[0] as KafkaBroker
  await broker.start()
  const bare = { brokers: [broker.address], topic: 'drover.bare.1.1', mayCreate: true }
  return {
    address: `kafka://${broker.address}/bench`,
    openBare: () => openKafkaRecordLog({ ...bare, tlsAuthorities: undefined, sasl: undefined }),
    stop: end,
  }
}

export async function openBareFeed(feed: BenchFeed): Promise<BareFeed> {
  const [writer, reader] = [await feed.openBare(), await feed.openBare()]
  const stop = new AbortController()
  const tail = reader.tail(0, stop.signal)[Symbol.asyncIterator]()
  return {
    async appendAndTail(records) {
      const startedMs = performance.now()
      const appended = writer.append(records)
      for (let read = 0; read < records.length; ) {
        const { value } = (await tail.next()) as { value: readonly LogRecord[] }
        read += value.length
      }
      const tookMs = performance.now() - startedMs
      await appended
      return tookMs
    },
    async stop() {
      stop.abort()
      await Promise.all([writer.close(), reader.close()])
    },
  }
}
