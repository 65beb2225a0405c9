/**
 * Measures calls whose state is on the slow disk, at geth and at a replica behind its gateway.
 *
 * Before each turn, the server's own cache of the state and its pages in the page cache are dropped. The same
 * requests then load what any running server has in memory: the contracts' code and most of the database's index.
 */
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { createPrng } from '#base/lib/prng.ts'
import type { BenchRow } from '#test/bench/bench.ts'
import { median } from '#test/bench/load.ts'
import { compareResponses, type ServerResponse } from '#test/bench/workload/compare.ts'
import { metricOf, pidsOf } from '#test/bench/workload/deployment.ts'
import { startCpuMeter, untilIdle } from '#test/bench/workload/meter.ts'
import { drawRequests, type Load } from '#test/bench/workload/requests.ts'
import { ratioOf, takeTurns } from '#test/bench/workload/rounds.ts'
import { token, TOKENS } from '#test/bench/workload/world.ts'
import { postRaw } from '#test/support/post-text.ts'
import { type Checkout, deploy, moveToDisk, type Rig, startColdNode } from './rig.ts'
import { diskColumns, type DiskUsage } from './slow-disk.ts'

export const BURSTS = {
  concurrent: { load: 'balanceOf', count: 320, callers: 32 },
  multicall: { load: 'multicall100', count: 1, callers: 1 },
  multicalls: { load: 'multicall20', count: 16, callers: 16 },
  quote: { load: 'quoteLarge', count: 1, callers: 1 },
  quotes: { load: 'quoteSmall', count: 16, callers: 16 },
} satisfies Record<string, { load: Load; count: number; callers: number }>
export type Burst = keyof typeof BURSTS

/** V8 must have compiled the code for cold reads too, so the warm-up has cold turns, with more requests. */
const WARM_UP = { turns: 2, factor: 5, delayMs: 0.5 }
const WARM_READ_INTERVAL_MS = 10

interface Endpoint {
  readonly server: string
  readonly url: string
  readonly pids: readonly number[]
}

/** Returns a server that has no state in memory. `turn` is disposed after the measurement. */
type Subject = (turn: AsyncDisposableStack) => Promise<Endpoint>

interface Requests {
  readonly primer: readonly string[]
  readonly bodies: readonly string[]
  readonly callers: number
  /** A request of the primer that is repeated during the burst. */
  readonly warm: string | undefined
}

interface Turn extends DiskUsage {
  readonly server: string
  /** The responses to the primer, and then to the burst. */
  readonly responses: readonly ServerResponse[]
  readonly ms: number
  readonly cpuMs: number
  readonly warmMs: number
}

/**
 * Returns a row for each burst and server, with its ratio to geth. `concurrent` also yields `warm_beside_cold`.
 *
 * @throws if a response differs from geth's, is an error, or needed the node
 */
export async function measureCalls(bursts: readonly Burst[], rig: Rig): Promise<BenchRow[]> {
  await using stack = new AsyncDisposableStack()
  rig.log('filling replicas')
  const clusters = await Promise.all(
    rig.checkouts.map((checkout) => startCluster({ ...rig, ...checkout }, stack)),
  )
  const geth: Subject = async (turn) => {
    const node = await startColdNode(rig, turn)
    return { server: 'geth', url: node.http, pids: [node.pid as number] }
  }
  const rows: BenchRow[] = []
  for (const what of bursts) {
    for (const cluster of clusters)
      for (let i = 0; i < WARM_UP.turns; i++)
        await runTurn(cluster, draw(what, { seed: `warm-up ${i}`, ...WARM_UP }, rig), { ...rig, ...WARM_UP })
    const all: Turn[] = []
    for (let round = 0; round < rig.rounds; round++) {
      const requests = draw(what, { seed: `round ${round}`, factor: 1 }, rig)
      const turns = await takeTurns(round, [geth, ...clusters], (subject) => runTurn(subject, requests, rig))
      for (const [i, body] of [...requests.primer, ...requests.bodies].entries())
        compareResponses(
          body,
          turns.map(({ responses }) => responses[i] as ServerResponse),
        )
      rig.log(`${what}: ${turns.map(({ server, ms }) => `${server} ${ms.toFixed(0)} ms`).join(', ')}`)
      all.push(...turns)
    }
    rows.push(
      ...rowsOf(
        what,
        Map.groupBy(all, ({ server }) => server),
      ),
    )
  }
  return rows
}

async function startCluster(rig: Rig & Checkout, stack: AsyncDisposableStack): Promise<Subject> {
  const { deployment, master } = await deploy('witness', rig, stack)
  const servers = await deployment.addServers('r1')
  const files = await moveToDisk(servers.replica, rig.disk)
  const forwardedCalls = () => metricOf(master, 'drover_master_forwarded_calls_total')
  return async (turn) => {
    // A block empties the replica's cache of accounts and slots. A restart would also discard its compiled code.
    await deployment.produceEmpty()
    await deployment.untilServed(servers)
    await rig.disk.evict(files)
    const before = await forwardedCalls()
    turn.defer(async () => assert.equal(await forwardedCalls(), before, 'calls were forwarded to the node'))
    return {
      server: rig.server,
      url: servers.gateway.url,
      pids: pidsOf(servers),
    }
  }
}

function draw(what: Burst, { seed, factor }: { seed: string; factor: number }, { bed }: Rig): Requests {
  const { load, count, callers } = BURSTS[what]
  const from = { prng: createPrng(`${what} ${seed}`), targets: { ...bed, blocks: [], transactions: [] } }
  const read = (method: string, address: unknown): string =>
    JSON.stringify({ jsonrpc: '2.0', id: 1, method, params: [address, 'latest'] })
  const tokens = Array.from({ length: TOKENS }, (_, i) => token(i))
  const codes = [...Object.values(bed.contracts), ...bed.pools, ...tokens].map((to) =>
    read('eth_getCode', to),
  )
  const warm = read('eth_getBalance', bed.traders[0])
  return {
    primer: [warm, ...codes, ...drawRequests('multicall100', 1, from).slice(0, 1)],
    bodies: drawRequests(load, factor, from).slice(0, count * factor),
    callers,
    warm: what === 'concurrent' ? warm : undefined,
  }
}

async function runTurn(subject: Subject, requests: Requests, { disk, delayMs }: Rig): Promise<Turn> {
  const { primer, bodies, callers, warm } = requests
  await using turn = new AsyncDisposableStack()
  const endpoint = await subject(turn)
  const primed = await send(endpoint, primer, callers)
  await untilIdle(endpoint.pids)

  using slow = disk.slowDown(delayMs)
  const cpuMs = startCpuMeter(endpoint.pids)
  const burst = timed(endpoint, bodies, callers)
  const warmReads: ReturnType<typeof timed>[] = []
  // At a fixed rate: a caller that waited for each response would miss most of a stall.
  if (warm !== undefined)
    while ((await Promise.race([burst, sleep(WARM_READ_INTERVAL_MS)])) === undefined)
      warmReads.push(timed(endpoint, [warm], 1))
  const { ms, responses } = await burst
  const used = { ...slow.usage(), cpuMs: cpuMs() }
  const beside = await Promise.all(warmReads)
  if (warm !== undefined)
    compareResponses(warm, [
      primed[primer.indexOf(warm)] as ServerResponse,
      ...beside.flatMap((read) => read.responses),
    ])
  const warmMs = median(beside.map((read) => read.ms))
  return { server: endpoint.server, responses: [...primed, ...responses], ms, warmMs, ...used }
}

async function timed(endpoint: Endpoint, bodies: readonly string[], callers: number) {
  const startMs = performance.now()
  const responses = await send(endpoint, bodies, callers)
  return { responses, ms: performance.now() - startMs }
}

async function send({ server, url }: Endpoint, bodies: readonly string[], callers: number) {
  const responses: ServerResponse[] = []
  const queue = bodies.entries()
  const caller = async (): Promise<void> => {
    for (const [i, body] of queue) responses[i] = { server, ...(await postRaw(url, body)) }
  }
  await Promise.all(Array.from({ length: callers }, caller))
  return responses
}

function rowsOf(what: Burst, byServer: ReadonlyMap<string, readonly Turn[]>): BenchRow[] {
  const figures = (server: string, field: 'ms' | 'warmMs' | 'cpuMs'): number[] =>
    (byServer.get(server) ?? []).map((turn) => turn[field])
  const time = (server: string, field: 'ms' | 'warmMs') => ({
    server,
    ms: median(figures(server, field)),
    ...ratioOf(figures(server, field), figures('geth', field)),
  })
  const rows: BenchRow[] = []
  for (const [server, turns] of byServer)
    rows.push({
      what,
      ...time(server, 'ms'),
      ...diskColumns(turns),
      cpu_ms: median(figures(server, 'cpuMs')),
    })
  if (what === 'concurrent')
    for (const server of byServer.keys()) rows.push({ what: 'warm_beside_cold', ...time(server, 'warmMs') })
  return rows
}
