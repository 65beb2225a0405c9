/**
 * Benchmark: the latency from publishing a block until every replica serves it, on the embedded feed and on a
 * Kafka broker. The generated frames follow the profiles and block times of mainnet and of faster chains.
 * Each replica is asked for a block before it is published, and responds as soon as it serves it, so no
 * polling is needed.
 *
 * Flags: --feed, --profile, --replicas and --block-ms each take a comma-separated list; --blocks N. --keep
 * FILE saves the results and skips the rows that the file already has, so that a table can be measured over
 * several runs.
 */
import '#test/support/wasm.ts'
import { execFileSync } from 'node:child_process'
import { appendFileSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { Agent, request } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { devGenesis } from '#dev/genesis.ts'
import { readGenesis } from '#runtime/genesis-file.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import { type Cluster, startCluster, UNCACHED } from '#test/support/cluster.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { exitWithError, integerFlag } from '#tools/flags.ts'
import { drawBars } from './bar-chart.ts'
import type { Bench, BenchOptions, BenchRow } from './bench.ts'
import { M1, type Profile } from './m1/blocks.ts'
import { generateFeed } from './m1/generated-feed.ts'
import { type FeedKind, FEEDS, startKafka } from './publish-feed.ts'

/** Minimum number of warm-up blocks, which open connections and compile code. */
const WARM_UP_BLOCKS_MIN = 3
const WARM_UP_MS = 8_000
/** Block time during the warm-up. */
const WARM_UP_BLOCK_MS = 250
/**
 * If the machine or the generator is too slow for the block time, the measurement ends after this multiple of
 * the planned time.
 */
const LATE_MAX = 1.2
/** Attempts per block, for a server that responds that it does not have the block yet. */
const ATTEMPTS_MAX = 60
const READY_MS = 60_000

/** A profile with mainnet's ratio of writes, accounts and logs to transactions. */
const scaled = (transactions: number): Profile => ({
  transactions,
  accounts: Math.round(transactions * 2.48),
  slots: Math.round(transactions * 3.2),
  logs: Math.round(transactions * 2.2),
})

interface Pace {
  readonly blockMs: number
  readonly replicas: readonly number[]
}

interface BenchCase {
  readonly feed: FeedKind
  readonly profile: ProfileName
  readonly replicas: number
  readonly blockMs: number
  readonly blocks: number
}

const FAST: Pace = { blockMs: 250, replicas: [1, 4, 20] }
const LARGE: Pace = { blockMs: 2_000, replicas: [1, 2] }
/** The block time of mainnet. */
const SLOW: Pace = { blockMs: 12_000, replicas: [4] }
const SLOW_BLOCKS = 30
/** The profiles and their default block times. */
const PROFILES = {
  M1: { profile: M1, paces: [FAST, SLOW] },
  L1: { profile: scaled(200), paces: [FAST] },
  L2: { profile: scaled(3_000), paces: [LARGE] },
  L3: { profile: scaled(10_000), paces: [LARGE] },
} as const
type ProfileName = keyof typeof PROFILES
const QUICK = { feed: 'embedded', profile: 'M1', replicas: '1', 'block-ms': '250', blocks: '40' }
/** The measuring time per row, chosen so that no row takes longer than a minute. */
const MEASURED_MS = 36_000
const BLOCKS_MAX = 100

export const bench: Bench = {
  name: 'served',
  summary:
    'latency from publishing a generated block until every replica serves it, at the block time of its chain',
  flags: ['feed', 'profile', 'replicas', 'block-ms', 'blocks', 'keep'],
  async run(options) {
    const { keep } = options.flags
    const kept = keep !== undefined && existsSync(keep) ? rowsIn(keep) : []
    const rows: BenchRow[] = []
    for (const shape of shapesOf(options)) {
      let row = kept.find(({ what, server }) => what === whatOf(shape) && server === serverOf(shape))
      if (row === undefined) {
        options.log(`${whatOf(shape)}, ${serverOf(shape)} replicas: ${shape.blocks} blocks`)
        row = await measure(shape)
        if (keep !== undefined) appendFileSync(keep, `${JSON.stringify(row)}\n`)
      }
      rows.push(row)
    }
    const drawn = rows.map((row) => ({
      name: `${row.what}, ${row.server}`,
      p50: Number(row['p50_ms']),
      p99: Number(row['p99_ms']),
    }))
    options.log(drawBars(drawn, 'ms'))
    return { rows }
  },
}

const whatOf = ({ profile, blockMs }: BenchCase): string => `${profile} every ${blockMs} ms`
const serverOf = ({ feed, replicas }: BenchCase): string => `${feed}, ${replicas}`

function rowsIn(file: string): BenchRow[] {
  return readFileSync(file, 'utf8')
    .split('\n')
    .filter((line) => line !== '')
    .map((line) => JSON.parse(line) as BenchRow)
}

function shapesOf({ flags: given, quick, log }: BenchOptions): readonly BenchCase[] {
  const flags = quick ? { ...QUICK, ...given } : given
  const numbers = (name: string): number[] | undefined =>
    flags[name]?.split(',').map((each) => integerFlag({ [name]: each }, name, 1))
  const paces = (name: ProfileName): readonly Pace[] => {
    const defaults = PROFILES[name].paces
    return numbers('block-ms')?.map((blockMs) => ({ ...defaults[0], blockMs })) ?? defaults
  }
  const blocksAt = (blockMs: number): number =>
    blockMs >= SLOW.blockMs ? SLOW_BLOCKS : Math.min(BLOCKS_MAX, Math.ceil(MEASURED_MS / blockMs))
  const missing = needs('kafka').skip
  const feeds = chosen(flags, 'feed', FEEDS)
  if (missing !== undefined && feeds.includes('kafka')) log(`skipped: ${missing}`)
  return feeds
    .filter((feed) => feed === 'embedded' || missing === undefined)
    .flatMap((feed) =>
      chosen(flags, 'profile', Object.keys(PROFILES) as ProfileName[]).flatMap((profile) =>
        paces(profile).flatMap(({ blockMs, replicas: defaults }) => {
          const blocks = integerFlag(flags, 'blocks', blocksAt(blockMs))
          return (numbers('replicas') ?? defaults).map((replicas) => ({
            feed,
            profile,
            replicas,
            blockMs,
            blocks,
          }))
        }),
      ),
    )
}

/** Returns the values that a flag selects, or all of them if the flag is absent. */
function chosen<T extends string>(
  flags: BenchOptions['flags'],
  name: string,
  all: readonly T[],
): readonly T[] {
  const wanted = flags[name]?.split(',') ?? all
  const unknown = wanted.find((one) => !all.some((each) => each === one))
  if (unknown !== undefined)
    exitWithError(`--${name}`, `expected values from ${all.join(', ')}, got ${unknown}`)
  return all.filter((each) => wanted.includes(each))
}

async function measure(shape: BenchCase): Promise<BenchRow> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-served-'))
  const genesisFile = join(dir, 'genesis.json')
  writeFileSync(genesisFile, JSON.stringify(devGenesis(1_700_000_000)))
  const stops: (() => unknown)[] = [() => rmSync(dir, { recursive: true, force: true })]
  try {
    execFileSync('sync') // otherwise the feed's first fsyncs wait for dirty pages from earlier work
    const blocks = generateFeed(readGenesis(genesisFile), PROFILES[shape.profile].profile)
    const kafka = shape.feed === 'kafka' ? await startKafka() : undefined
    if (kafka !== undefined) stops.push(() => kafka.stop())
    const cluster = await startCluster({
      ...UNCACHED,
      client: 'ws://127.0.0.1:9',
      genesisFile,
      isFromGenesis: true,
      masters: 0,
      replicas: shape.replicas,
      ...(kafka?.address !== undefined && { feed: kafka.address }),
      onFeed: (log) => log.append([blocks.generation]),
    })
    stops.push(() => cluster.stop())
    for (const { url } of cluster.replicas)
      await waitFor(`${url} to catch up with the feed`, READY_MS, async () =>
        (await fetch(`${url}/ready`)).ok ? true : undefined,
      )
    const log = await cluster.openFeed()
    stops.push(() => log.close())
    return rowOf(shape, await publishAll(shape, { cluster, log, next: blocks.next }))
  } finally {
    for (const stop of stops.toReversed()) await stop()
  }
}

interface Times {
  readonly appended: number[]
  /** Latency of the slowest replica for each block, in milliseconds. */
  readonly served: number[]
  bytes: number
}

async function publishAll(
  { blocks, blockMs }: BenchCase,
  { cluster, log, next }: { readonly cluster: Cluster; readonly log: RecordLog; next(): Uint8Array[] },
): Promise<Times> {
  const times: Times = { appended: [], served: [], bytes: 0 }
  const agent = new Agent({ keepAlive: true })
  let upcoming = next()
  const warmMs = performance.now() + WARM_UP_MS
  let endMs = Number.POSITIVE_INFINITY
  for (let number = 1; times.served.length < blocks && performance.now() < endMs; number++) {
    const beginMs = performance.now()
    const isWarm = number > WARM_UP_BLOCKS_MIN && beginMs >= warmMs
    if (isWarm) endMs = Math.min(endMs, beginMs + LATE_MAX * blocks * blockMs)
    const served = cluster.replicas.map(({ url }) => servedAt(url, number, agent))
    const startedMs = performance.now()
    const records = upcoming
    await log.append(records)
    const appendedMs = performance.now()
    const last = Math.max(...(await Promise.all(served)))
    upcoming = next() // prepared while the machine is idle
    if (isWarm) {
      times.appended.push(appendedMs - startedMs)
      times.served.push(last - startedMs)
      times.bytes += records.reduce((sum, { length }) => sum + length, 0)
    }
    const paceMs = isWarm ? blockMs : Math.min(blockMs, WARM_UP_BLOCK_MS)
    await sleep(Math.max(0, paceMs - (performance.now() - beginMs)))
  }
  agent.destroy()
  return times
}

/** Returns the time at which a server first responds at this block or a later one. */
async function servedAt(url: string, number: number, agent: Agent): Promise<number> {
  for (let attempts = 0; attempts < ATTEMPTS_MAX; attempts++)
    if (await requestAtBlock(url, number, agent)) return performance.now()
  throw new Error(`${url} does not serve block ${number}`)
}

function requestAtBlock(url: string, number: number, agent: Agent): Promise<boolean> {
  const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_blockNumber', params: [] })
  const { promise, resolve, reject } = Promise.withResolvers<boolean>()
  const headers = {
    'content-type': 'application/json',
    'content-length': body.length,
    'x-min-block': number,
  }
  const sent = request(url, { agent, method: 'POST', headers }, (response) => {
    let text = ''
    response.on('data', (chunk: Buffer) => (text += chunk.toString()))
    response.on('end', () =>
      resolve(Number((JSON.parse(text) as { result?: string }).result ?? -1) >= number),
    )
  })
  sent.on('error', reject)
  sent.end(body)
  return promise
}

function rowOf(shape: BenchCase, { appended, served, bytes }: Times): BenchRow {
  const at = (times: readonly number[], part: number): number =>
    Math.round((times.toSorted((a, b) => a - b)[Math.ceil(part * times.length) - 1] as number) * 100) / 100
  return {
    what: whatOf(shape),
    server: serverOf(shape),
    blocks: served.length,
    block_KB: Math.round(bytes / served.length / 1_000),
    appended_p50_ms: at(appended, 0.5),
    p50_ms: at(served, 0.5),
    p99_ms: at(served, 0.99),
    worst_ms: at(served, 1),
  }
}
