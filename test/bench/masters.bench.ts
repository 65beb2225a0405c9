/**
 * Benchmark: the cost and benefit of a second master that follows the same anvil. It reports:
 *
 * - the frame bytes that are published twice in normal operation;
 * - the time until an append is read back, which is half the grace period;
 * - the delay of a block when the leading master is killed just before it.
 *
 * It runs on the embedded feed and on a Kafka broker. Flags: --feed, --blocks, --kills, --transactions.
 */
import '#test/support/wasm.ts'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { DEV_ACCOUNTS, devGenesis } from '#dev/genesis.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import { Anvil } from '#test/support/anvil.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { resultsOf } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { decodeRecord } from '#feed/codec/record.ts'
import { integerFlag } from '#tools/flags.ts'
import type { Bench, BenchOptions, BenchRow } from './bench.ts'
import { type FeedKind, feedsOf, openFeedWatch, startKafka } from './publish-feed.ts'

const WARM_UP_BLOCKS = 10
const BLOCK_MS = 250
const READY_MS = 60_000
const READ_BYTES = 8_000_000

export const bench: Bench = {
  name: 'masters',
  summary: 'duplicate frame bytes with two masters, and the delay of a block when the leader is killed',
  flags: ['feed', 'transactions', 'blocks', 'kills'],
  async run(options) {
    const { quick, flags } = options
    const feeds = feedsOf(options)
    const sizes: Sizes = {
      transactions: integerFlag(flags, 'transactions', 100),
      blocks: integerFlag(flags, 'blocks', quick ? 30 : 200),
      kills: integerFlag(flags, 'kills', quick ? 2 : 8),
    }
    const missing = needs('anvil').skip
    if (missing !== undefined) options.log(`skipped: ${missing}`)
    if (missing !== undefined) return { rows: [] }
    const rows: BenchRow[] = []
    for (const feed of feeds) rows.push(await measure(feed, sizes, options.log))
    return { rows }
  },
}

interface Sizes {
  readonly transactions: number
  readonly blocks: number
  readonly kills: number
}

async function measure(
  feed: FeedKind,
  { transactions, blocks, kills }: Sizes,
  logProgress: BenchOptions['log'],
): Promise<BenchRow> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-masters-'))
  const genesisFile = join(dir, 'genesis.json')
  writeFileSync(genesisFile, JSON.stringify(devGenesis(1_700_000_000)))
  const stops: (() => unknown)[] = [() => rmSync(dir, { recursive: true, force: true })]
  try {
    const anvil = await Anvil.start(genesisFile)
    stops.push(() => anvil.stop())
    const kafka = feed === 'kafka' ? await startKafka() : undefined
    if (kafka !== undefined) stops.push(() => kafka.stop())
    const cluster = await startCluster({
      client: anvil.webSocket,
      genesisFile,
      isFromGenesis: true,
      masters: 2,
      replicas: 1,
      ...(kafka?.address !== undefined && { feed: kafka.address }),
    })
    stops.push(() => cluster.stop())
    const watch = await openFeedWatch(cluster.openFeed)
    stops.push(() => watch.close())
    const log = await cluster.openFeed()
    stops.push(() => log.close())

    const publish = async (): Promise<number> => {
      const startMs = performance.now()
      await anvil.mine()
      return (await watch.next()).atMs - startMs
    }
    const fill = (): Promise<unknown> => fillBlock(anvil, transactions)
    const normalMs: number[] = []
    let from = 0
    for (let i = 0; i < WARM_UP_BLOCKS + blocks; i++) {
      await fill()
      if (i === WARM_UP_BLOCKS) from = (await log.bounds()).next
      const ms = await publish()
      if (i >= WARM_UP_BLOCKS) normalMs.push(ms)
      await sleep(BLOCK_MS)
    }
    const { first, all } = await frameBytes(log, from)
    const readBackMs = await Promise.all(cluster.operators.map(readBackP99Ms))

    const failoverMs: number[] = []
    for (let kill = 0; kill < kills; kill++) {
      const leader = cluster.masters[await leaderOf(cluster)]
      logProgress(`${feed}: killing the leader, round ${kill + 1}`)
      await fill()
      await leader?.kill('SIGKILL')
      failoverMs.push(await publish())
      await leader?.start()
      await waitFor('both masters to have a rank', READY_MS, async () =>
        (await ranksOf(cluster)).toSorted((a, b) => a - b).join() === '0,1' ? true : undefined,
      )
    }
    return {
      what: 'two healthy masters, then the leader killed',
      server: feed,
      blocks: normalMs.length,
      frame_bytes: all,
      twice_percent: Math.round((10_000 * (all - first)) / all) / 100,
      read_back_p99_ms: Math.round(Math.max(...readBackMs) * 100) / 100,
      published_p50_ms: percentile(normalMs, 0.5),
      published_p99_ms: percentile(normalMs, 0.99),
      kills: failoverMs.length,
      killed_p50_ms: percentile(failoverMs, 0.5),
      killed_worst_ms: percentile(failoverMs, 1),
    }
  } finally {
    for (const stop of stops.toReversed()) await stop()
  }
}

function percentile(times: readonly number[], part: number): number {
  return Math.round((times.toSorted((a, b) => a - b)[Math.ceil(part * times.length) - 1] ?? 0) * 10) / 10
}

/** Counts frame bytes from a position on: in total, and from the producer that completed each frame first. */
async function frameBytes(log: RecordLog, from: number): Promise<{ first: number; all: number }> {
  const completedBy = new Map<string, string>()
  const bytesOf = new Map<string, number>()
  const { next } = await log.bounds()
  for (let position = from; position < next; ) {
    const records = await log.read(position, { maxBytes: READ_BYTES })
    position += records.length
    for (const { producer, body } of records.map(({ bytes }) => decodeRecord(bytes))) {
      if (body.kind !== 'framePart') continue
      const key = `${body.block.hash} ${producer}`
      bytesOf.set(key, (bytesOf.get(key) ?? 0) + body.bytes.length)
      if (body.index === body.count - 1 && !completedBy.has(body.block.hash))
        completedBy.set(body.block.hash, key)
    }
  }
  const sum = (keys: Iterable<string>): number =>
    [...keys].reduce((all, key) => all + (bytesOf.get(key) ?? 0), 0)
  return { first: sum(completedBy.values()), all: sum(bytesOf.keys()) }
}

async function metricOf(url: string, name: string): Promise<number | undefined> {
  const text = await (await fetch(`${url}/metrics`)).text()
  const value = new RegExp(`^${name} (\\S+)$`, 'm').exec(text)?.[1]
  return value === undefined ? undefined : Number(value)
}

const readBackP99Ms = async (url: string): Promise<number> =>
  1_000 * ((await metricOf(url, 'drover_master_feed_round_trip_p99_seconds')) ?? 0)

const ranksOf = ({ operators }: Cluster): Promise<number[]> =>
  Promise.all(operators.map(async (url) => (await metricOf(url, 'drover_master_rank')) ?? -1))

async function leaderOf(cluster: Cluster): Promise<number> {
  return waitFor('a leader', READY_MS, async () => {
    const index = (await ranksOf(cluster)).indexOf(0)
    return index === -1 ? undefined : index
  })
}

async function fillBlock(anvil: Anvil, transactions: number): Promise<void> {
  const [from, to] = DEV_ACCOUNTS
  const transfer = ['eth_sendTransaction', [{ from, to, value: '0x1', gas: '0x5208' }]] as const
  await resultsOf(
    anvil.http,
    Array.from({ length: transactions }, () => transfer),
  )
}
