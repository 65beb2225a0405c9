/**
 * Measures portable calls with the `eth_call`s of `workload`'s mix. Three clusters each have a geth on the same state:
 * one has trusted rules, and two have none, with portable calls on and off. No gateway or replica caches results.
 *
 * - `local` is the share of calls that stay off the node, from a cold start.
 * - `node_cost` is the node's CPU time with portable calls, divided by that without. Both exclude what the node uses
 *   for the same blocks without calls or probes. The blocks are empty, so that their cost adds little noise.
 * - `overhead` is a replica's CPU time for a portable `balanceOf`, divided by that under trusted rules.
 *
 *   --keep DIR  works in this new directory, and leaves the data directories and logs there
 */
import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { createPrng } from '#base/lib/prng.ts'
import { needs } from '#test/support/prerequisites.ts'
import { exitWithError, integerFlag } from '#tools/flags.ts'
import type { Bench, BenchRow } from './bench.ts'
import { median } from './load.ts'
import { openBed } from './workload/bed.ts'
import { compareResponses, type ServerResponse } from './workload/compare.ts'
import { measureCpu, sendEvenly, type Server } from './workload/cpu.ts'
import { Deployment, type Path, pidOf, type Servers } from './workload/deployment.ts'
import { startCpuMeter, untilIdle } from './workload/meter.ts'
import { bodyOf, drawCalls, drawRequests } from './workload/requests.ts'
import { ratioOf, takeTurns } from './workload/rounds.ts'
import { createRunDir } from './workload/run-dir.ts'
import { MIX } from './workload/serving.ts'

const CALLS_PER_SECOND = 200
const BLOCK_MS = 2_000
const CALLS_PER_MIX = 509
/** With these, a replica has served about 20,000 calls before `balanceOf` is measured, and V8 has compiled its code. */
const WARM_UP_ROUNDS = 8

interface Cluster extends Servers {
  readonly deployment: Deployment
}

export const bench: Bench = {
  name: 'portable',
  summary: 'calls on a chain without rules vs. forwarding them, and vs. trusted rules',
  flags: ['rounds', 'keep'],
  async run({ quick, flags, log }) {
    const rounds = integerFlag(flags, 'rounds', quick ? 3 : 7)
    const missing =
      process.platform === 'linux' ? needs('geth').skip : 'it reads CPU times from the /proc of Linux'
    if (missing !== undefined) exitWithError('bench portable', missing)

    // Its calls would count as the node's CPU time.
    process.env['DROVER_SKIP_SELF_CHECK'] = '*'
    const bed = await openBed('quick', log)
    const parent = createRunDir(flags['keep'])
    await using stack = new AsyncDisposableStack()
    const start = async (name: string, path: Path, ...masterFlags: string[]): Promise<Cluster> => {
      const runDir = join(parent, name)
      mkdirSync(runDir)
      const deployment = await Deployment.start(path, { bed, runDir }, stack)
      await deployment.addMaster(...masterFlags)
      await deployment.produceEmpty()
      return { deployment, ...(await deployment.addServers('r1')) }
    }
    log('filling replicas')
    const [on, off, trusted] = await Promise.all([
      start('on', 'walk'),
      start('off', 'walk', '--portable-calls', 'off'),
      start('trusted', 'witness'),
    ])

    const from = { prng: createPrng('requests'), targets: { ...bed, blocks: [], transactions: [] } }
    const mix = (count: number): string[] =>
      drawCalls(count / CALLS_PER_MIX, from)
        .slice(0, count)
        .map((call) => bodyOf(['eth_call', call, 'latest']))
    const node = await measureNode({ on, off }, { rounds, blocks: quick ? 4 : 10, mix, log })

    log('measuring the replicas')
    const replicaOf = (server: string, { replica }: Cluster): Server => ({
      server,
      url: replica.url,
      pids: [pidOf(replica)],
    })
    const { http, pid } = trusted.deployment.node
    // Ratios are to the first server.
    const servers: Server[] = [
      replicaOf('trusted rules', trusted),
      replicaOf('portable', on),
      { server: 'geth', url: http, pids: [pid as number] },
    ]
    const measure = async (what: string, draw: () => string[]) => {
      const plan = { what, draw, rounds: 2 * rounds, warmUpRounds: WARM_UP_ROUNDS, ...MIX }
      return (await measureCpu(servers, plan)).map(({ row }) => row)
    }
    const calls = await measure('calls of the mix', () => mix(CALLS_PER_MIX))
    const balances = await measure('balanceOf', () => drawRequests('balanceOf', 2, from))
    const rounded = (figure = Number.NaN): number => Number(figure.toFixed(3))
    return {
      rows: [...node.rows, ...balances, ...calls],
      headline: {
        local: rounded(node.local),
        node_cost: rounded(node.cost),
        overhead: rounded(balances[1]?.ratio),
      },
    }
  },
}

/**
 * Sends the same calls to both gateways in turn. The first round counts for `local` only.
 *
 * @throws if a response differs from geth's
 */
async function measureNode(
  { on, off }: Readonly<Record<'on' | 'off', Cluster>>,
  plan: {
    readonly rounds: number
    readonly blocks: number
    mix(count: number): string[]
    log(line: string): void
  },
): Promise<{ rows: BenchRow[]; local: number; cost: number }> {
  const seconds = (plan.blocks * BLOCK_MS) / 1_000
  const nodeMs = { on: [] as number[], off: [] as number[], idle: [] as number[] }
  const localShares: number[] = []
  const isForwarded = ({ headers }: ServerResponse): boolean => 'x-drover-forwarded' in headers
  for (let round = 0; round <= plan.rounds; round++) {
    const bodies = plan.mix(CALLS_PER_SECOND * seconds)
    const turns = [
      () => runTurn(on, bodies, plan.blocks),
      () => runTurn(off, bodies, plan.blocks),
      () => runTurn(off, [], plan.blocks),
    ]
    const [portable, forwarding, idle] = (await takeTurns(round, turns, (turn) => turn())) as [
      Turn,
      Turn,
      Turn,
    ]
    assert.ok(forwarding.responses.every(isForwarded), 'a call stayed local although portable calls are off')
    for (const [i, body] of bodies.entries())
      compareResponses(
        body,
        // Without its headers, a forwarded response is accepted.
        [forwarding, portable].map(({ responses }) => ({ ...(responses[i] as ServerResponse), headers: {} })),
      )
    const forwarded = portable.responses.filter(isForwarded).length
    localShares.push(1 - forwarded / bodies.length)
    const [onMs, offMs, idleMs] = [portable, forwarding, idle].map(({ cpuMs }) => Math.round(cpuMs))
    plan.log(
      `${forwarded} of ${bodies.length} calls forwarded; node: on ${onMs} ms, off ${offMs} ms, idle ${idleMs} ms`,
    )
    if (round === 0) continue
    nodeMs.on.push(portable.cpuMs - idle.cpuMs)
    nodeMs.off.push(forwarding.cpuMs - idle.cpuMs)
    nodeMs.idle.push(idle.cpuMs)
  }
  const local = localShares.reduce((sum, share) => sum + share) / localShares.length
  const cost = ratioOf(nodeMs.on, nodeMs.off)
  const what = `the node at ${CALLS_PER_SECOND} calls a second`
  const millicores = (figures: number[]): number => Math.round(median(figures) / seconds)
  const rows = [
    { what: 'the node without calls', server: 'forwarding', millicores: millicores(nodeMs.idle) },
    { what, server: 'forwarding', millicores: millicores(nodeMs.off), localPercent: 0 },
    { what, server: 'portable', millicores: millicores(nodeMs.on), localPercent: 100 * local, ...cost },
  ]
  return { rows, local, cost: cost.ratio }
}

interface Turn {
  readonly responses: readonly ServerResponse[]
  /** The node's CPU time. */
  readonly cpuMs: number
}

/** Produces blocks, and spreads the requests evenly over their time. */
async function runTurn(
  { deployment, gateway }: Cluster,
  bodies: readonly string[],
  blocks: number,
): Promise<Turn> {
  const pids = [deployment.node.pid as number] as const
  const [cpuMs, startMs] = [startCpuMeter(pids), performance.now()]
  const produce = async (): Promise<void> => {
    for (let i = 0; i < blocks; i++) {
      await sleep(Math.max(0, startMs + i * BLOCK_MS - performance.now()))
      await deployment.produceEmpty()
    }
  }
  const server = { server: 'gateway', url: gateway.url, pids }
  const [responses] = await Promise.all([
    sendEvenly([server], bodies, startMs + blocks * BLOCK_MS),
    produce(),
  ])
  await untilIdle(deployment.pids)
  return { responses: responses.flat(), cpuMs: cpuMs() }
}
