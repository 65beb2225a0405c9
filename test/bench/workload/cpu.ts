/**
 * Measures the CPU time per request of whole processes. In each round, all servers get the same new requests
 * in turn, and every response is compared with geth's.
 */
import type { BenchRow } from '#test/bench/bench.ts'
import { median } from '#test/bench/load.ts'
import { postRaw } from '#test/support/post-text.ts'
import { compareResponses, type ServerResponse } from './compare.ts'
import { startCpuMeter, untilIdle, watchMemory } from './meter.ts'
import { ratioOf, takeTurns } from './rounds.ts'

export interface Server {
  readonly server: string
  readonly url: string
  /** All processes that work on a request, beginning with the one that receives it. */
  readonly pids: readonly [number, ...number[]]
}

export interface CpuPlan {
  readonly what: string
  readonly rounds: number
  readonly warmUpRounds: number
  readonly connections: number
  /** Draws the request bodies of a round. */
  draw(): readonly string[]
}

export interface CpuResult {
  /** Its ratio is to geth. */
  readonly row: BenchRow & { readonly ratio: number }
  /** The peak memory of the receiving process in each round. */
  readonly peaksMb: readonly number[]
}

interface Turn {
  readonly responses: readonly ServerResponse[]
  readonly msPerRequest: number
  readonly peakMb: number
}

/**
 * Returns a result for each server. The first server is geth.
 *
 * @throws if a response differs from geth's, is an error, or was forwarded
 */
export async function measureCpu(servers: readonly Server[], plan: CpuPlan): Promise<CpuResult[]> {
  const figures = servers.map(({ server }) => ({ server, ms: [] as number[], peaksMb: [] as number[] }))
  for (let round = 0; round < plan.warmUpRounds + plan.rounds; round++) {
    const bodies = plan.draw()
    const turns = await takeTurns(round, servers, (server) => runTurn(server, bodies, plan.connections))
    for (const [i, body] of bodies.entries())
      compareResponses(
        body,
        turns.map(({ responses }) => responses[i] as ServerResponse),
      )
    if (round < plan.warmUpRounds) continue
    for (const [i, { msPerRequest, peakMb }] of turns.entries()) {
      figures[i]?.ms.push(msPerRequest)
      figures[i]?.peaksMb.push(peakMb)
    }
  }
  return figures.map(({ server, ms, peaksMb }) => ({
    row: {
      what: plan.what,
      server,
      us: Math.round(1_000 * median(ms)),
      ...ratioOf(ms, figures[0]?.ms ?? []),
    },
    peaksMb,
  }))
}

async function runTurn(
  { server, url, pids }: Server,
  bodies: readonly string[],
  connections: number,
): Promise<Turn> {
  const responses: ServerResponse[] = []
  const queue = bodies.entries()
  const connection = async (): Promise<void> => {
    for (const [i, body] of queue) responses[i] = { server, ...(await postRaw(url, body)) }
  }
  using memory = watchMemory(pids[0])
  const cpuMs = startCpuMeter(pids)
  await Promise.all(Array.from({ length: connections }, connection))
  // A collection that the requests began is part of their cost.
  await untilIdle(pids)
  return { responses, msPerRequest: cpuMs() / bodies.length, peakMb: memory.peakMb() }
}
