/**
 * Benchmark: two masters, each on a geth of its own. In turns, the leader's node gets an empty block 200 ms before
 * the other, 200 ms after it, or at the same time. It reports the delay from the first node's fork choice update to the
 * gateway's `newHeads`, and the frames for each block.
 *
 * Flags: --feed, --blocks (for each case).
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { createFeedMachine } from '#cluster/feed/fork-choice/machine.ts'
import { readRange } from '#base/io/record-log/read-range.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { Devnet } from '#test/e2e/geth/devnet.ts'
import { startCluster } from '#test/support/cluster.ts'
import { needs } from '#test/support/prerequisites.ts'
import { integerFlag } from '#tools/lib/flags.ts'
import type { Bench, BenchOptions } from './bench.ts'
import { median } from './load.ts'
import { untilAt } from './proxies/chain.ts'
import { type FeedKind, feedsOf, startKafka } from './feeds.ts'
import { arrivalMs, subscribe } from './workload/heads.ts'
import { takeTurns } from './workload/rounds.ts'

const CASES = [
  { what: "the leader's node is first", leaderMs: 0, otherMs: 200 },
  { what: "the leader's node is late", leaderMs: 200, otherMs: 0 },
  { what: 'both nodes are equally fast', leaderMs: 0, otherMs: 0 },
]
const WARM_UP_ROUNDS = 3
/** Lets the later master finish a block. */
const PAUSE_MS = 150
const LIMITS = { late_over_first: 1.2, frames_per_block: 1.1 }

export const bench: Bench = {
  name: 'first-publisher',
  summary: "head delay if the leader's node is late or first, and frames for each block with two masters",
  flags: ['feed', 'blocks'],
  async run(options) {
    const missing = needs('geth').skip
    if (missing !== undefined) options.log(`skipped: ${missing}`)
    if (missing !== undefined) return { rows: [] }
    const byFeed = []
    for (const feed of feedsOf(options)) byFeed.push(await measure(feed, options))
    const rows = byFeed.flat()
    const headline = {
      late_over_first: Math.max(
        ...byFeed.map(([first, late]) => Number(late?.p50_ms) / Number(first?.p50_ms)),
      ),
      frames_per_block: Math.max(...rows.map(({ frames, blocks }) => frames / blocks)),
    }
    const violations = Object.entries(LIMITS).flatMap(([name, max]) =>
      headline[name as keyof typeof LIMITS] <= max ? [] : `${name} is above ${max}`,
    )
    return { rows, headline, violations }
  },
}

async function measure(feed: FeedKind, { flags, quick }: BenchOptions) {
  const blocks = integerFlag(flags, 'blocks', quick ? 25 : 100)
  await using stack = new AsyncDisposableStack()
  const stop = (it: { stop(): Promise<unknown> }) => it.stop().then(() => {})
  const net = stack.adopt(await Devnet.start({ alloc: {}, nodes: 2 }), stop)
  await net.produce()
  const kafka = feed === 'kafka' ? stack.adopt(await startKafka(), stop) : undefined
  const cluster = stack.adopt(
    await startCluster({
      client: net.nodes.map(({ webSocket }) => webSocket),
      genesisFile: net.genesisFile,
      masters: 2,
      replicas: 1,
      ...(kafka?.address !== undefined && { feed: kafka.address }),
    }),
    stop,
  )
  await untilAt(cluster.gateway.url, (await net.produce()).number)
  const socket = await subscribe(cluster.gateway.url.replace('http', 'ws'), stack)
  const log = stack.adopt(await cluster.openFeed(), (it) => it.close())
  const machine = createFeedMachine()
  const frames: string[] = []
  let next = 0
  const readFeed = async (): Promise<void> => {
    for await (const records of readRange(log, next, (await log.bounds()).next, new AbortController().signal))
      for (const { bytes } of records) {
        const record = decodeRecord(bytes)
        machine.step(next++, record)
        if (record.body.kind === 'framePart' && record.body.index === 0) frames.push(record.body.block.hash)
      }
  }

  const rounds: { readonly hash: string; readonly ms: number }[][] = []
  for (let round = 0; round < WARM_UP_ROUNDS + blocks; round++) {
    const samples = await takeTurns(round, CASES, async ({ leaderMs, otherMs }) => {
      const block = await net.produce({ to: [] })
      for (const node of net.nodes) await net.importBlock(node, block)
      await readFeed()
      const startMs = performance.now()
      const updates = net.nodes.map(async (node, i) => {
        await sleep(machine.leader() === `m${i + 1}` ? leaderMs : otherMs)
        await net.setHead(node, block.hash)
      })
      const [atMs] = await Promise.all([arrivalMs(socket, block.hash), ...updates])
      await sleep(PAUSE_MS)
      return { hash: block.hash, ms: atMs - startMs }
    })
    if (round >= WARM_UP_ROUNDS) rounds.push(samples)
  }
  for (const master of cluster.masters) await master.stop() // publishes whatever is still queued
  await readFeed()
  return CASES.map(({ what }, i) => {
    const samples = rounds.flatMap((round) => round[i] ?? [])
    const own = frames.filter((hash) => samples.some((sample) => sample.hash === hash))
    return { what, server: feed, p50_ms: median(samples.map(({ ms }) => ms)), blocks, frames: own.length }
  })
}
