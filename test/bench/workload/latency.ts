/** Measures the p99 of light requests to a replica while ten callers send it heavy calls without a pause. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { BenchRow } from '#test/bench/bench.ts'
import { type LoadGenerator, type LoadReport, type LoadSpec, median, startLoad } from '#test/bench/load.ts'
import type { Server } from './cpu.ts'
import { untilIdle } from './meter.ts'
import type { Load } from './requests.ts'
import { ratioOf, takeTurns } from './rounds.ts'

const HEAVY_CALLERS = 10
/** Without a pause, the light requests would occupy a core themselves, and the many fast ones would hide a stall. */
const LIGHT = { connections: 4, pauseMs: 2 }
/** The heavy load begins this much earlier than the light one, and ends this much later. */
const MARGIN_MS = 100
const LOAD_CORE = 1

export interface LatencyPlan {
  readonly rounds: number
  /** The length of a turn. */
  readonly seconds: number
  draw(load: Load, scale: number): readonly string[]
}

/**
 * Measures each replica. If there is a second one, it is the baseline of the first.
 *
 * @throws if a request fails
 */
export async function measureLatency(replicas: readonly Server[], plan: LatencyPlan): Promise<BenchRow[]> {
  await using stack = new AsyncDisposableStack()
  const start = (): LoadGenerator => stack.adopt(startLoad({ core: LOAD_CORE }), (load) => load.close())
  const lightLoad = start()
  const heavyLoad = start()
  const rows: BenchRow[] = []
  for (const load of ['balance', 'balanceOf'] as const) {
    const rounds: { light: LoadReport; heavy: LoadReport }[][] = []
    // The first round is the warm-up.
    for (let round = 0; round <= plan.rounds; round++) {
      const lightSpec = { ...LIGHT, bodies: plan.draw(load, 8), until: { seconds: plan.seconds } }
      const heavySpec = {
        connections: HEAVY_CALLERS,
        bodies: plan.draw('quotes16', 25),
        until: { seconds: plan.seconds + (2 * MARGIN_MS) / 1_000 },
      }
      const turns = await takeTurns(round, replicas, async ({ url }) => {
        await untilIdle(replicas.flatMap((replica) => replica.pids))
        const [heavy, light] = await Promise.all([
          run(heavyLoad, url, heavySpec),
          sleep(MARGIN_MS).then(() => run(lightLoad, url, lightSpec)),
        ])
        return { light, heavy }
      })
      if (round > 0) rounds.push(turns)
    }
    const reportsOf = (replica: number) => rounds.flatMap((turns) => turns[replica] ?? [])
    const p99sOf = (replica: number): number[] => reportsOf(replica).map(({ light }) => light.p99Ms)
    for (const [i, { server }] of replicas.entries())
      rows.push({
        what: `p99 of ${load} beside ten heavy callers`,
        server,
        ms: median(p99sOf(i)),
        ...(i === 0 && replicas.length > 1 && ratioOf(p99sOf(0), p99sOf(1))),
        'heavy calls/s': median(reportsOf(i).map(({ heavy }) => heavy.requests / heavy.seconds)),
      })
  }
  return rows
}

async function run(
  load: LoadGenerator,
  url: string,
  spec: Omit<LoadSpec, 'host' | 'port'>,
): Promise<LoadReport> {
  const { hostname, port } = new URL(url)
  const report = await load.run({ ...spec, host: hostname, port: Number(port) })
  if (report.failures > 0)
    throw new Error(`${report.failures} requests failed; the first response: ${report.firstFailure}`)
  return report
}
