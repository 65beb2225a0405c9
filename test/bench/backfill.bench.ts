/**
 * Benchmark: block backfill from a geth, with blocks of 200 transactions and about 500 logs.
 *
 * 1. Blocks per second at full duty. This checkout and another take turns, each with a new replica and its own master.
 * 2. The delay from the node's `newHeads` to the gateway's, at the default duty cycle. The replica is restarted with
 *    and without `--block-history` in turn. Heads arrive at times that are unrelated to backfill's pauses.
 *
 *   --project DIR  the other checkout (default: this one, to show the noise)
 *   --only NAME    `rate` or `heads`
 *   --keep DIR     works in this new directory, and leaves the feeds and masters' data there
 */
import assert from 'node:assert/strict'
import { mkdirSync, rmSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { createPrng } from '#lib/prng.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { CHAIN_TABLES } from '#store/retained-blocks.ts'
import type { BuiltBlock, Devnet } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { needs } from '#test/support/prerequisites.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { exitWithError, integerFlag } from '#tools/flags.ts'
import type { Bench, BenchRow } from './bench.ts'
import { median } from './load.ts'
import { openLongBed, startNode } from './workload/bed.ts'
import { type Member, metricOf, pidOf } from './workload/deployment.ts'
import { arrivalMs, subscribe } from './workload/heads.ts'
import { startCpuMeter, untilIdle } from './workload/meter.ts'
import { ratioOf, takeTurns } from './workload/rounds.ts'
import { createRunDir } from './workload/run-dir.ts'
import { INCOMPATIBLE } from './workload/other-checkout.ts'
import { bundleCheckout } from './workload/serving.ts'

const PLANS = {
  quick: { history: 129, rounds: 1, headRounds: 1, headsPerTurn: 8 },
  full: { history: 384, rounds: 3, headRounds: 2, headsPerTurn: 24 },
}
/** Heads that are not measured after a restart of the replica. */
const WARM_UP_HEADS = 3
const HEAD_GAP_MS = { min: 300, max: 900 }
const FINALITY_LAG_BLOCKS = 32
const WAIT_MS = 600_000
const POLL_MS = 50
const REMAINING = 'drover_replica_backfill_remaining_blocks'

type Plan = (typeof PLANS)['full'] & { readonly log: (line: string) => void }

export const bench: Bench = {
  name: 'backfill',
  summary: 'blocks backfilled per second vs. another checkout (--project DIR), and the effect on head delay',
  flags: ['project', 'only', 'rounds', 'keep'],
  async run({ quick, flags, log }) {
    const { skip } = needs('geth')
    if (skip !== undefined) exitWithError('bench backfill', skip)
    const { only } = flags
    if (only !== undefined && only !== 'rate' && only !== 'heads')
      exitWithError('--only', `expected rate or heads, got ${only}`)
    const size = PLANS[quick ? 'quick' : 'full']
    const plan = { ...size, rounds: integerFlag(flags, 'rounds', size.rounds), log }
    const heads = 2 * plan.headRounds * (WARM_UP_HEADS + plan.headsPerTurn)
    const bed = await openLongBed({ history: plan.history, nextBlocks: heads }, log)
    const dir = createRunDir(flags['keep'])
    const other = flags['project'] && bundleCheckout(resolve(flags['project']), join(dir, 'checkout'))
    await using stack = new AsyncDisposableStack()
    const port = await freePort()
    const { net, node } = await startNode(bed, dir, ['--ws', '--ws.port', String(port)])
    stack.defer(() => node.stop())

    const rate = only === 'heads' ? undefined : await measureRate(node, { ...plan, dir, other })
    const chain = { net, node, webSocket: `ws://127.0.0.1:${port}`, blocks: bed.nextBlocks }
    const delay = only === 'rate' ? undefined : await measureHeadDelay(chain, { ...plan, dir })
    return {
      rows: [...(rate?.rows ?? []), ...(delay?.rows ?? [])],
      headline: { rate: rate?.ratio, head_delay: delay?.ratio },
    }
  },
}

/** A feed host and a master on the node, to which further members are added. */
class Cluster implements AsyncDisposable {
  readonly #dir: string
  readonly #project: string | undefined
  readonly #members: Member[] = []

  constructor(dir: string, project?: string) {
    this.#dir = dir
    this.#project = project
    mkdirSync(dir)
  }

  /** Returns the master. */
  async attach(node: GethNode): Promise<Member> {
    const hosting = ['--datadir', join(this.#dir, 'feed'), '--listen', this.link('feed')]
    await this.start('feed', ['feed', 'serve', ...hosting, '--metrics-port'])
    const following = ['--client', `ipc:${node.ipc}`, '--local-proving', 'off']
    return this.start('m1', ['master', ...this.#flags('m1'), ...following, '--port'])
  }

  startReplica(...flags: readonly string[]): Promise<Member> {
    const masters = ['--masters', this.link('m1'), '--min-free-disk', '0']
    return this.start('r1', ['replica', ...this.#flags('r1'), ...masters, ...flags, '--port'])
  }

  /** @param args the command line, which ends with the flag that takes the HTTP port */
  async start(id: string, args: readonly string[]): Promise<Member> {
    const port = await freePort()
    const process = new DroverProcess(...args, String(port))
    if (this.#project !== undefined) process.from(this.#project).killOn(INCOMPATIBLE)
    const member = { id, url: `http://127.0.0.1:${port}`, process }
    this.#members.push(member)
    await process.start(WAIT_MS)
    return member
  }

  link(id: string): string {
    return `unix:${join(this.#dir, `${id}.sock`)}`
  }

  /** Removes the data of the stopped replica, and returns the bytes of the pages that held its blocks. */
  async removeReplica(): Promise<number> {
    const kv = openLmdb({ path: join(this.#dir, 'r1', 'store'), mode: 'reader', durable: false })
    const bytes = CHAIN_TABLES.reduce((sum, table) => sum + kv.bytes(table), 0)
    await kv.close()
    rmSync(join(this.#dir, 'r1'), { recursive: true })
    return bytes
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const { process } of this.#members.toReversed()) await process.stop()
  }

  #flags(id: string): string[] {
    return [
      '--id',
      id,
      '--datadir',
      join(this.#dir, id),
      '--listen',
      this.link(id),
      '--feed',
      this.link('feed'),
    ]
  }
}

async function measureRate(
  node: GethNode,
  plan: Plan & { readonly dir: string; readonly other: string | undefined },
) {
  await using own = new Cluster(join(plan.dir, 'own'))
  await using other = new Cluster(join(plan.dir, 'other'), plan.other)
  const sides = await Promise.all(
    [own, other].map(async (cluster) => ({ cluster, master: await cluster.attach(node) })),
  )
  const rounds: Awaited<ReturnType<typeof backfillOnce>>[][] = []
  for (let round = 0; round < plan.rounds; round++) {
    plan.log(`backfilling ${plan.history} blocks, round ${round + 1}`)
    rounds.push(await takeTurns(round, sides, (side) => backfillOnce({ ...side, node }, plan.history)))
  }
  const turnsOf = (side: number) => rounds.flatMap((turns) => turns[side] ?? [])
  const ratesOf = (side: number): number[] => turnsOf(side).map((turn) => turn['blocks/s'])
  const compared = ratioOf(ratesOf(0), ratesOf(1))
  const rows = ['this checkout', 'other checkout'].map((server, side): BenchRow => {
    const turns = turnsOf(side)
    const names = Object.keys(turns[0] ?? {}) as (keyof (typeof turns)[number])[]
    const medians = names.map((name) => [name, median(turns.map((turn) => turn[name]))])
    return { what: 'full duty', server, ...Object.fromEntries(medians), ...(side === 0 && compared) }
  })
  return { rows, ratio: compared.ratio }
}

/** Measures from the moment the replica is ready, which includes the start of its backfill threads. Apart from the rate, all figures are per block. */
async function backfillOnce(
  { cluster, master, node }: { readonly cluster: Cluster; readonly master: Member; readonly node: GethNode },
  blocks: number,
) {
  const replica = await cluster.startReplica(
    '--block-history',
    String(blocks - 1),
    '--sync-duty-cycle',
    '100',
  )
  // Backfill begins as soon as the replica has caught up.
  await replica.process.waitForLog(/caught up with the feed/)
  const startMs = performance.now()
  const cpuMs = [pidOf(replica), pidOf(master), node.pid as number].map((pid) => startCpuMeter([pid]))
  while (!replica.process.log.includes('backfill complete')) {
    assert.ok(replica.process.isRunning && performance.now() < startMs + WAIT_MS, replica.process.log)
    await sleep(POLL_MS)
  }
  const seconds = (performance.now() - startMs) / 1_000
  const [replicaMs = 0, masterMs = 0, nodeMs = 0] = cpuMs.map((used) => used() / blocks)
  await replica.process.stop()
  return {
    'blocks/s': blocks / seconds,
    'replica CPU ms': replicaMs,
    'master CPU ms': masterMs,
    'node CPU ms': nodeMs,
    'disk kB': (await cluster.removeReplica()) / blocks / 1_000,
  }
}

interface Chain {
  readonly net: Devnet
  readonly node: GethNode
  readonly webSocket: string
  readonly blocks: readonly BuiltBlock[]
}

async function measureHeadDelay(
  { net, node, webSocket, blocks }: Chain,
  plan: Plan & { readonly dir: string },
) {
  await using cluster = new Cluster(join(plan.dir, 'heads'))
  await cluster.attach(node)
  const members = ['--replicas', cluster.link('r1'), '--masters', cluster.link('m1')]
  const gateway = await cluster.start('gateway', ['gateway', ...members, '--port'])
  const prng = createPrng('heads')
  let imported = 0
  const turn = async (history: number): Promise<number[]> => {
    await using stack = new AsyncDisposableStack()
    const window = history > 0 ? ['--block-history', String(imported + history - 1)] : []
    const replica = await cluster.startReplica(...window)
    await untilLinked(gateway.url)
    const sockets = [
      await subscribe(webSocket, stack),
      await subscribe(gateway.url.replace('http', 'ws'), stack),
    ]
    const delaysMs: number[] = []
    for (let i = 0; i < WARM_UP_HEADS + plan.headsPerTurn; i++) {
      const block = blocks[imported++] as BuiltBlock
      await net.importBlock(node, block)
      await sleep(HEAD_GAP_MS.min + prng.unit() * (HEAD_GAP_MS.max - HEAD_GAP_MS.min))
      const finalized = blocks[imported - 1 - FINALITY_LAG_BLOCKS]?.hash
      const [[nodeMs = 0, gatewayMs = 0]] = await Promise.all([
        Promise.all(sockets.map((socket) => arrivalMs(socket, block.hash))),
        net.setHead(node, block.hash, { safe: finalized, finalized }),
      ])
      delaysMs.push(gatewayMs - nodeMs)
    }
    if (history > 0) {
      const left = await metricOf(replica, REMAINING)
      assert.ok(
        left > 0 && left < history,
        `backfill must last for the whole turn, but ${left} blocks are left`,
      )
    }
    await replica.process.stop()
    await cluster.removeReplica()
    await untilIdle([node.pid as number])
    return delaysMs.slice(WARM_UP_HEADS)
  }
  const rounds: number[][][] = []
  for (let round = 0; round < plan.headRounds; round++) {
    plan.log(`head delay, round ${round + 1}`)
    rounds.push(await takeTurns(round, [plan.history, 0], turn))
  }
  const [during = [], without = []] = [0, 1].map((side) => rounds.flatMap((turns) => turns[side] ?? []))
  const compare = (what: string, figure: (delaysMs: number[]) => number): BenchRow[] => [
    { what, server: 'during backfill', ms: figure(during), ratio: figure(during) / figure(without) },
    { what, server: 'without backfill', ms: figure(without) },
  ]
  const mean = (all: number[]): number => all.reduce((sum, one) => sum + one) / all.length
  const p90 = (all: number[]): number => all.toSorted((a, b) => a - b)[Math.floor(0.9 * all.length)] as number
  return {
    rows: [
      ...compare('head delay, mean', mean),
      ...compare('head delay, p50', median),
      ...compare('head delay, p90', p90),
    ],
    ratio: mean(during) / mean(without),
  }
}
