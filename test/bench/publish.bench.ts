/**
 * Benchmark: the latency from publishing a frame until its block is served. Clusters of real processes follow
 * anvil, with increasing numbers of masters and replicas, on the embedded feed and on a Kafka broker.
 *
 * A frame counts as published when this process has read it from the feed, and a block counts as served when
 * a server reports its number. The baseline for each block is a bare append and tail of the same bytes
 * through a separate feed host.
 *
 * Flags: --blocks, --transactions, --feed embedded|kafka, and --masters and --replicas for a single cluster
 * size.
 */
import '#test/support/wasm.ts'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { DEV_ACCOUNTS, devGenesis } from '#dev/genesis.ts'
import { Anvil } from '#test/support/anvil.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { resultsOf } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { integerFlag } from '#tools/flags.ts'
import type { Bench, BenchOptions, BenchRow } from './bench.ts'
import {
  type FeedKind,
  feedsOf,
  openBareFeed,
  openFeedWatch,
  startEmbedded,
  startKafka,
} from './publish-feed.ts'
import { openHeadProbe } from './publish-probe.ts'

/** Warm-up blocks, which open connections and compile code. */
const WARM_UP_BLOCKS = 10
/** Pause between two blocks, so that they do not queue. */
const PAUSE_MS = 30

interface ClusterSize {
  readonly masters: number
  readonly replicas: number
}
const SMALLEST: ClusterSize = { masters: 1, replicas: 1 }
const LARGEST: ClusterSize = { masters: 2, replicas: 4 }
const BETWEEN: readonly ClusterSize[] = [
  { masters: 2, replicas: 1 },
  { masters: 1, replicas: 4 },
]

export const bench: Bench = {
  name: 'publish',
  summary: 'latency from a published frame to its served block vs. a bare append and tail of the same bytes',
  flags: ['masters', 'replicas', 'feed', 'blocks', 'transactions'],
  async run(options) {
    const missing = needs('anvil').skip
    if (missing !== undefined) {
      options.log(`skipped: ${missing}`)
      return { rows: [] }
    }
    const { masters, replicas } = options.flags
    const chosen = {
      masters: integerFlag(options.flags, 'masters', 1),
      replicas: integerFlag(options.flags, 'replicas', 1),
    }
    const all = [SMALLEST, ...(options.quick ? [] : BETWEEN), LARGEST]
    const shapes = masters === undefined && replicas === undefined ? all : [chosen]
    const rows: BenchRow[] = []
    for (const feed of feedsOf(options)) {
      for (const shape of shapes) {
        options.log(`${feed}: ${shape.masters} masters, ${shape.replicas} replicas`)
        rows.push(...(await measure(feed, shape, options)))
      }
    }
    return { rows }
  },
}

async function measure(
  kind: FeedKind,
  shape: ClusterSize,
  { quick, flags }: BenchOptions,
): Promise<BenchRow[]> {
  const blocks = integerFlag(flags, 'blocks', quick ? 50 : 400)
  const transactions = integerFlag(flags, 'transactions', 100)
  const dir = mkdtempSync(join(tmpdir(), 'drover-publish-'))
  const genesisFile = join(dir, 'genesis.json')
  writeFileSync(genesisFile, JSON.stringify(devGenesis(1_700_000_000)))
  const anvil = await Anvil.start(genesisFile)
  const stops: (() => unknown)[] = [() => rmSync(dir, { recursive: true, force: true }), () => anvil.stop()]
  try {
    const feed = await (kind === 'kafka' ? startKafka() : startEmbedded(dir))
    stops.push(() => feed.stop())
    const { address } = feed
    const cluster = await startCluster({
      client: anvil.webSocket,
      genesisFile,
      isFromGenesis: true,
      ...shape,
      ...(address !== undefined && { feed: address }),
    })
    stops.push(() => cluster.stop())
    const bare = await openBareFeed(feed)
    stops.push(() => bare.stop())
    const watch = await openFeedWatch(cluster.openFeed)
    stops.push(() => watch.close())
    const probes = probesOf(cluster)
    stops.push(() => probes.forEach(({ close }) => close()))

    const times = new Map<string, number[]>()
    const note = (what: string, ms: number): void => void times.set(what, [...(times.get(what) ?? []), ms])
    for (let i = 0; i < WARM_UP_BLOCKS + blocks; i++) {
      await fill(anvil, transactions)
      const minedMs = performance.now()
      await anvil.mine()
      const { number, atMs, records } = await watch.next()
      const servedMs = await Promise.all(probes.map((probe) => probe.reached(number)))
      const bareMs = await bare.appendAndTail(records)
      await sleep(PAUSE_MS)
      if (i < WARM_UP_BLOCKS) continue
      note('mined → published/master', atMs - minedMs)
      note('published → served/replica', Math.max(...servedMs.slice(1)) - atMs)
      note('published → served/gateway', (servedMs[0] as number) - atMs)
      note('append → tail/feed alone', bareMs)
    }
    return [...times].map(([key, ms]) => rowOf(key, ms, { feed: kind, ...shape }))
  } finally {
    for (const stop of stops.toReversed()) await stop()
  }
}

/**
 * Opens a probe for the gateway, and then one for each replica. For each block, the slowest replica counts.
 */
function probesOf({ gateway, replicas }: Cluster): ReturnType<typeof openHeadProbe>[] {
  return [gateway.url, ...replicas.map(({ url }) => url)].map(openHeadProbe)
}

async function fill(anvil: Anvil, transactions: number): Promise<void> {
  const [from, to] = DEV_ACCOUNTS
  const transfer = ['eth_sendTransaction', [{ from, to, value: '0x1', gas: '0x5208' }]] as const
  await resultsOf(
    anvil.http,
    Array.from({ length: transactions }, () => transfer),
  )
}

function rowOf(
  key: string,
  times: readonly number[],
  shape: ClusterSize & { readonly feed: FeedKind },
): BenchRow {
  const [what = '', server = ''] = key.split('/')
  const ascending = times.toSorted((a, b) => a - b)
  const at = (part: number): number => {
    const ms = ascending[Math.ceil(part * ascending.length) - 1] as number
    return Math.round(ms * 1_000) / 1_000
  }
  return { what, server, ...shape, p50_ms: at(0.5), p99_ms: at(0.99), worst_ms: at(1), blocks: times.length }
}
