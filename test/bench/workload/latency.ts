/** Measures the p99 of light requests to Drover while ten callers send it heavy calls without a pause. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { BenchRow } from '#test/bench/bench.ts'
import { type LoadGenerator, type LoadReport, median, runAt, startLoad } from '#test/bench/load.ts'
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
 * Measures each server. If there is a second one, it is the baseline of the first.
 *
 * @throws if a request fails
 */
export async function measureLatency(servers: readonly Server[], plan: LatencyPlan): Promise<BenchRow[]> {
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
      const turns = await takeTurns(round, servers, async ({ url }) => {
        await untilIdle(servers.flatMap(({ pids }) => pids))
        const [heavy, light] = await Promise.all([
          runAt(heavyLoad, url, heavySpec),
          sleep(MARGIN_MS).then(() => runAt(lightLoad, url, lightSpec)),
        ])
        return { light, heavy }
      })
      if (round > 0) rounds.push(turns)
    }
    const reportsOf = (server: number) => rounds.flatMap((turns) => turns[server] ?? [])
    const p99sOf = (server: number): number[] => reportsOf(server).map(({ light }) => light.p99Ms)
    for (const [i, { server }] of servers.entries())
      rows.push({
        what: `p99 of ${load} beside ten heavy callers`,
        server,
        ms: median(p99sOf(i)),
        ...(i === 0 && servers.length > 1 && ratioOf(p99sOf(0), p99sOf(1))),
        'heavy calls/s': median(reportsOf(i).map(({ heavy }) => heavy.requests / heavy.seconds)),
      })
  }
  return rows
}
