/**
 * Measures portable calls under the model of an L2's traffic in long-tail/, beside a geth whose rules are hidden. Two
 * complete replicas get 200 requests a second, and a block comes every two seconds. No gateway caches responses.
 *
 * - `local` is the share of calls and estimates that stay off the node, from the 30th second of traffic on.
 * - `worst_kind` is the lowest such share among the model's kinds of request.
 * - `node_cost` is the node's CPU time with probes and samples, divided by that with `--portable-calls off`. Both
 *   exclude what the node uses for the same blocks without requests or probes.
 * - `overhead` is a replica's CPU time for a portable `balanceOf` of `workload`, divided by that under trusted rules.
 *
 * It fails if a response that stayed off the node differs from the node's.
 *
 *   --node base  runs the model beside Base's node in BASE_RETH, with five blocks a second. One token in a hundred is
 *               then native, which none can be on geth.
 *   --keep DIR  leaves the data directories and logs of the measurement of `overhead` in this new directory
 */
import assert from 'node:assert/strict'
import { createPrng } from '#base/lib/prng.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { choiceFlag, exitWithError, integerFlag } from '#tools/lib/flags.ts'
import type { Bench, BenchRow } from './bench.ts'
import { median } from './load.ts'
import { attach, type Bed, type Model, openModel, startBaseNode, startGethNode } from './long-tail/bed.ts'
import { SIZES } from './long-tail/model.ts'
import { bodyAt, type Request } from './long-tail/requests.ts'
import {
  compareWithNode,
  type Exchange,
  exchangeOf,
  localShare,
  sendTraffic,
  sharesByKind,
} from './long-tail/traffic.ts'
import { openBed } from './workload/bed.ts'
import type { ServerResponse } from './workload/compare.ts'
import { measureCpu, sendAll, type Server } from './workload/cpu.ts'
import { Deployment, type Path, pidOf } from './workload/deployment.ts'
import { startCpuMeter, untilIdle } from './workload/meter.ts'
import { drawRequests } from './workload/requests.ts'
import { ratioOf, takeTurns } from './workload/rounds.ts'
import { createRunDir } from './workload/run-dir.ts'
import { MIX } from './workload/serving.ts'

const REQUESTS_PER_SECOND = 200
/** With portable calls off, only the node's caches need to warm up. */
const WARM_UP_SECONDS = { on: 30, off: 10 }
/** With these, a replica has served over 20,000 calls before `balanceOf` is measured, and V8 has compiled its code. */
const WARM_UP_ROUNDS = 8
/** A round at the replicas takes about a second and is noisy, so there are more of them than at the node. */
const REPLICA_ROUNDS_FACTOR = 5
/** The number of requests that are drawn for the cost of the model's calls. */
const MODEL_REQUESTS = 1_000
const WAIT_MS = 120_000

/** The nodes beside which the model can run. Only geth has rules, which the master then hides. */
const NODES = {
  geth: { start: startGethNode, prerequisites: [], rules: 'hidden', nativeTokens: undefined },
  base: { start: startBaseNode, prerequisites: ['base-binary'], rules: 'detected', nativeTokens: 'B20' },
} as const

interface Plan {
  readonly node: (typeof NODES)[keyof typeof NODES]
  readonly rounds: number
  readonly turnSeconds: number
  readonly log: (line: string) => void
}

/** A bed whose node's CPU time can be read. */
interface MeteredBed extends Bed {
  readonly nodePid: number
}

export const bench: Bench = {
  name: 'portable',
  summary: "an L2's calls and estimates on a chain without rules vs. forwarding them, and vs. trusted rules",
  flags: ['rounds', 'node', 'keep'],
  async run({ quick, flags, log }) {
    const node = NODES[choiceFlag(flags, 'node', ['geth', 'base']) ?? 'geth']
    const plan = {
      node,
      rounds: integerFlag(flags, 'rounds', quick ? 3 : 7),
      turnSeconds: quick ? 10 : 20,
      log,
    }
    const missing =
      process.platform === 'linux'
        ? needs('geth', ...node.prerequisites).skip
        : 'it reads CPU times from the /proc of Linux'
    if (missing !== undefined) exitWithError('bench portable', missing)
    const runDir = createRunDir(flags['keep'])

    // Turn the self-check off, because its calls would count as the node's CPU time.
    process.env['DROVER_SKIP_SELF_CHECK'] = '*'
    const size = { ...(quick ? SIZES.quick : SIZES.full), nativeTokens: node.nativeTokens }
    const traffic = await measureModel(await openModel(size), plan)
    const overhead = await measureOverhead(runDir, plan)

    const rounded = (figure: number): number => Number(figure.toFixed(3))
    return {
      rows: [...traffic.rows, ...overhead.rows],
      headline: {
        local: rounded(traffic.local),
        worst_kind: rounded(traffic.worstKind),
        node_cost: rounded(traffic.nodeCost),
        overhead: rounded(overhead.ratio),
      },
    }
  },
}

/**
 * Measures all that needs the model's accounts.
 *
 * @throws if a response differs from the node's
 */
async function measureModel(model: Model, plan: Plan) {
  await using stack = new AsyncDisposableStack()
  // Give each setting a node of its own, which has blocks only during its turns. The other cluster is idle meanwhile.
  const offStack = stack.use(new AsyncDisposableStack())
  const start = async (owner: AsyncDisposableStack, replicas: number, setting: 'on' | 'off') => {
    const node = await plan.node.start(model, owner)
    const masterFlags = ['--portable-calls', setting]
    return {
      ...(await attach(node, { replicas, rules: plan.node.rules, masterFlags }, owner)),
      nodePid: node.pid,
    }
  }
  plan.log('filling replicas')
  const [on, off] = await Promise.all([start(stack, 2, 'on'), start(offStack, 1, 'off')])

  plan.log('warming up')
  await sendTraffic(off, model.draw(REQUESTS_PER_SECOND * WARM_UP_SECONDS.off), WARM_UP_SECONDS.off)
  const early = await sendTraffic(
    on,
    model.draw(REQUESTS_PER_SECOND * WARM_UP_SECONDS.on),
    WARM_UP_SECONDS.on,
  )

  const countsBefore = await readCounts(on)
  const { exchanges, nodeCost, rows: nodeRows } = await measureNode({ on, off }, model, plan)
  const countRows = [...(await readCounts(on))]
    .map(([what, count]) => ({ what, server: 'portable', requests: count - (countsBefore.get(what) ?? 0) }))
    .filter(({ requests }) => requests > 0)
  await offStack.disposeAsync()

  plan.log('comparing responses')
  const compared = await compareWithNode(on.node, [...early, ...exchanges])

  const callRows: BenchRow[] = []
  if (plan.node.rules === 'hidden') {
    plan.log("measuring the model's calls at the replicas")
    const trusted = await attach(on.node, { replicas: 1, rules: 'detected' }, stack)
    callRows.push(...(await measureModelCalls({ portable: on, trusted }, model, plan)))
  }

  const local = localShare(exchanges)
  const kinds = sharesByKind(exchanges)
  const shareRow = (what: string, requests: number, share: number): BenchRow => ({
    what,
    server: 'portable',
    requests,
    localPercent: 100 * share,
  })
  const rows = [
    shareRow(`the first ${WARM_UP_SECONDS.on} s`, early.length, localShare(early)),
    shareRow('all kinds', exchanges.length, local),
    ...kinds.map(({ kind, count, share }) => shareRow(`kind: ${kind}`, count, share)),
    { what: "compared with the node's, and equal", server: 'portable', requests: compared },
    ...countRows,
    ...nodeRows,
    ...callRows,
  ]
  return { rows, local, worstKind: Math.min(...kinds.map(({ share }) => share)), nodeCost }
}

/** Sends the same requests to both gateways in turn. A third turn has only blocks. */
async function measureNode(
  { on, off }: Readonly<Record<'on' | 'off', MeteredBed>>,
  model: Model,
  { rounds, turnSeconds, log }: Plan,
): Promise<{ exchanges: Exchange[]; nodeCost: number; rows: BenchRow[] }> {
  const exchanges: Exchange[] = []
  const nodeMs = { on: [] as number[], off: [] as number[], idle: [] as number[] }
  for (let round = 0; round < rounds; round++) {
    const requests = model.draw(REQUESTS_PER_SECOND * turnSeconds)
    const turns = [
      () => runTurn(on, requests, turnSeconds),
      () => runTurn(off, requests, turnSeconds),
      () => runTurn(off, [], turnSeconds),
    ]
    const [portable, forwarding, idle] = (await takeTurns(round, turns, (turn) => turn())) as [
      Turn,
      Turn,
      Turn,
    ]
    assert.equal(localShare(forwarding.exchanges), 0, 'a call stayed local although portable calls are off')

    exchanges.push(...portable.exchanges)
    nodeMs.on.push(portable.cpuMs - idle.cpuMs)
    nodeMs.off.push(forwarding.cpuMs - idle.cpuMs)
    nodeMs.idle.push(idle.cpuMs)

    const percent = (100 * localShare(portable.exchanges)).toFixed(1)
    const describe = ({ cpuMs, seconds }: Turn): string =>
      `${Math.round(cpuMs)} ms in ${seconds.toFixed(1)} s`
    log(
      `${percent} % local; node: on ${describe(portable)}, off ${describe(forwarding)}, idle ${describe(idle)}`,
    )
  }

  const cost = ratioOf(nodeMs.on, nodeMs.off)
  const what = `the node at ${REQUESTS_PER_SECOND} requests a second, above idle`
  const millicores = (figures: number[]): number => Math.round(median(figures) / turnSeconds)
  const rows = [
    { what: 'the idle node', server: 'forwarding', millicores: millicores(nodeMs.idle) },
    { what, server: 'forwarding', millicores: millicores(nodeMs.off) },
    { what, server: 'portable', millicores: millicores(nodeMs.on), ...cost },
  ]
  return { exchanges, nodeCost: cost.ratio, rows }
}

interface Turn {
  readonly exchanges: readonly Exchange[]
  /** The node's CPU time. */
  readonly cpuMs: number
  /** More than planned if the machine could not keep up. */
  readonly seconds: number
}

async function runTurn(bed: MeteredBed, requests: readonly Request[], seconds: number): Promise<Turn> {
  const cpuMs = startCpuMeter([bed.nodePid])
  const startMs = performance.now()
  const exchanges = await sendTraffic(bed, requests, seconds)
  const tookMs = performance.now() - startMs

  await untilIdle([bed.nodePid])
  return { exchanges, cpuMs: cpuMs(), seconds: tookMs / 1_000 }
}

/**
 * Reads from the metrics why the gateway has forwarded requests, and what the master has sent to the node. The reason
 * `stand_in` means that the machine was too busy for the replicas.
 */
async function readCounts({ cluster }: Bed): Promise<Map<string, number>> {
  const urls = [cluster.gateway.url, ...cluster.operators]
  const pages = await Promise.all(urls.map(async (url) => (await fetch(`${url}/metrics`)).text()))
  const series = [
    { title: 'forwarded for', pattern: /^drover_gateway_forwarded_calls_total\{.*reason="(\w+)".* (\d+)$/gm },
    { title: 'sent to the node', pattern: /^drover_master_(forwarded)_calls_total (\d+)$/gm },
    { title: 'sent to the node', pattern: /^drover_master_portable_checks_total\{.*kind="(\w+)".* (\d+)$/gm },
  ]

  const counts = new Map<string, number>()
  for (const { title, pattern } of series)
    for (const [, label, value] of pages.join('\n').matchAll(pattern)) {
      const what = `${title}: ${label}`
      counts.set(what, (counts.get(what) ?? 0) + Number(value))
    }
  return counts
}

/** Measures the `eth_call`s of the model that a replica serves without rules. Every round has the same ones. */
async function measureModelCalls(
  beds: Readonly<Record<'portable' | 'trusted', Bed>>,
  model: Model,
  { rounds }: Plan,
): Promise<BenchRow[]> {
  const replicaOf = (server: string, { cluster }: Bed): Server => {
    const { url, process } = cluster.replicas[0] ?? assert.fail('the cluster has no replica')
    return { server, url, pids: [process.pid as number] }
  }
  const trusted = replicaOf('trusted rules', beds.trusted)
  const portable = replicaOf('portable', beds.portable)

  const calls = model.draw(MODEL_REQUESTS).filter(({ method }) => method === 'eth_call')
  const bodies = calls.map((call) => bodyAt(call, 'latest'))
  const served = (await sendAll(portable, bodies, MIX.connections))
    .map((response, i) => exchangeOf(calls[i] as Request, response))
    .filter(({ isForwarded, outcome }) => !isForwarded && outcome.kind === 'result')
    .map(({ request }) => bodyAt(request, 'latest'))

  const results = await measureCpu([trusted, portable], {
    what: "the model's local calls",
    draw: () => served,
    rounds: REPLICA_ROUNDS_FACTOR * rounds,
    warmUpRounds: WARM_UP_ROUNDS,
    ...MIX,
  })
  return results.map(({ row }) => ({ ...row, requests: served.length }))
}

/** Measures the calls of `workload`, whose tokens are real contracts, with and without trusted rules. */
async function measureOverhead(
  runDir: string,
  { rounds, log }: Plan,
): Promise<{ rows: BenchRow[]; ratio: number }> {
  log("measuring the workload's calls at the replicas")
  const bed = await openBed('quick', log)
  await using stack = new AsyncDisposableStack()
  const start = async (server: string, path: Path): Promise<Record<'replica' | 'geth', Server>> => {
    const deployment = await Deployment.start(path, { bed, runDir }, stack)
    await deployment.addMaster()
    await deployment.produceEmpty()
    const { replica } = await deployment.addServers('r1', { apart: true })
    const { http, pid } = deployment.node
    return {
      replica: { server, url: replica.url, pids: [pidOf(replica)] },
      geth: { server: 'geth', url: http, pids: [pid as number] },
    }
  }
  const [trusted, portable] = await Promise.all([
    start('trusted rules', 'witness'),
    start('portable', 'walk'),
  ])

  // Repeat the calls until none is forwarded, because the first ones wait for a probe and for facts.
  const from = { prng: createPrng('requests'), targets: { ...bed, blocks: [], transactions: [] } }
  const firstCalls = drawRequests('calls', 8, from)
  await waitFor('every call to stay local', WAIT_MS, async () => {
    const responses = await sendAll(portable.replica, firstCalls, MIX.connections)
    const isLocal = ({ headers, body }: ServerResponse) =>
      !('x-drover-forwarded' in headers) && 'result' in JSON.parse(body.toString())
    return responses.every(isLocal) || undefined
  })

  // Ratios are to the first server.
  const servers = [trusted.replica, portable.replica, trusted.geth]
  const measure = async (what: string, draw: () => string[]) => {
    const plan = { what, draw, rounds: REPLICA_ROUNDS_FACTOR * rounds, warmUpRounds: WARM_UP_ROUNDS, ...MIX }
    return (await measureCpu(servers, plan)).map(({ row }) => row)
  }
  const calls = await measure("calls of the workload's mix", () => drawRequests('calls', 1, from))
  const balances = await measure('balanceOf', () => drawRequests('balanceOf', 2, from))
  return { rows: [...balances, ...calls], ratio: balances[1]?.ratio ?? Number.NaN }
}
