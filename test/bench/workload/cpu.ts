/**
 * Measures the CPU time per request of whole processes. In each round, all servers get the same new requests
 * in turn, and every response is compared with geth's.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { BenchRow } from '#test/bench/bench.ts'
import { median } from '#test/bench/load.ts'
import { postRaw } from '#test/support/post-text.ts'
import { compareResponses, type ServerResponse } from './compare.ts'
import { startCpuMeter, untilIdle, watchMemory } from './meter.ts'
import { ratioOf, RoundRepeater, takeTurns } from './rounds.ts'

const IN_FLIGHT_MAX = 64
/** After a process's general warm-up, V8 has compiled the code for one kind of request within this CPU time. */
const WARM_UP = { cpuMs: 2_000, connections: 8 }

export interface Server extends Pick<ServerResponse, 'server' | 'mayDiffer'> {
  readonly url: string
  /** All processes that work on a request, beginning with the one that receives it. */
  readonly pids: readonly [number, ...number[]]
}

export interface CpuPlan {
  readonly what: string
  readonly rounds: number
  readonly warmUpRounds: number
  /** The number of turns that each server gets in a round. Short turns cancel changes in the machine's speed. */
  readonly turnsPerRound: number
  readonly connections: number
  /** Draws the request bodies of a round. */
  draw(): readonly string[]
  /** Runs before each measured round. */
  beforeRound?(): Promise<void>
  /** Without one, every round counts. */
  readonly repeater?: RoundRepeater
}

export interface CpuResult {
  /** Its ratio is to geth. */
  readonly row: BenchRow & { readonly ratio: number }
  /** For each round, the CPU time of a request, and the peak memory of all processes. */
  readonly us: readonly number[]
  readonly peaksMb: readonly number[]
}

interface RoundTotal {
  readonly us: number
  readonly peakMb: number
}

interface Turn {
  readonly responses: readonly ServerResponse[]
  readonly cpuMs: number
  readonly peakMb: number
}

/**
 * Returns a result for each server. The first server is geth.
 *
 * @throws if a response differs from geth's, is an error, or was forwarded
 */
export async function measureCpu(servers: readonly Server[], plan: CpuPlan): Promise<CpuResult[]> {
  let turnsTaken = 0
  const runRound = async (): Promise<RoundTotal[]> => {
    const bodies = plan.draw()
    const totals = servers.map(() => ({ us: 0, peakMb: 0 }))
    for (const some of Map.groupBy(bodies, (_, i) => i % plan.turnsPerRound).values()) {
      const turns = await takeTurns(turnsTaken++, servers, (server) =>
        runTurn(server, some, plan.connections),
      )
      for (const [i, body] of some.entries())
        compareResponses(
          body,
          turns.map(({ responses }) => responses[i] as ServerResponse),
        )
      for (const [i, total] of totals.entries()) {
        const { cpuMs, peakMb } = turns[i] as Turn
        total.us += (1_000 * cpuMs) / bodies.length
        total.peakMb = Math.max(total.peakMb, peakMb)
      }
    }
    return totals
  }

  for (let round = 0; round < plan.warmUpRounds; round++) await runRound()

  const { repeater = new RoundRepeater(0, () => 0) } = plan
  const rounds: RoundTotal[][] = []
  while (rounds.length < plan.rounds) rounds.push(await repeater.run(() => plan.beforeRound?.(), runRound))

  const figuresOf = (server: number, figure: keyof RoundTotal): number[] =>
    rounds.map((totals) => (totals[server] as RoundTotal)[figure])
  return servers.map(({ server }, i) => {
    const us = figuresOf(i, 'us')
    return {
      row: { what: plan.what, server, us: Math.round(median(us)), ...ratioOf(us, figuresOf(0, 'us')) },
      us,
      peaksMb: figuresOf(i, 'peakMb'),
    }
  })
}

/** Sends the requests to one server, and measures its processes until they are idle. */
export async function runTurn(server: Server, bodies: readonly string[], connections: number): Promise<Turn> {
  const { pids } = server
  using memory = watchMemory(pids)
  const cpuMs = startCpuMeter(pids)
  const responses = await sendAll(server, bodies, connections)
  // A collection that the requests began is part of their cost.
  await untilIdle(pids)
  return { responses, cpuMs: cpuMs(), peakMb: memory.peakMb() }
}

/** Sends the requests to one server without a pause. */
export async function sendAll(
  { server, url, mayDiffer }: Omit<Server, 'pids'>,
  bodies: readonly string[],
  connections: number,
): Promise<ServerResponse[]> {
  const responses: ServerResponse[] = []
  const queue = bodies.entries()
  const connection = async (): Promise<void> => {
    for (const [i, body] of queue) responses[i] = { server, mayDiffer, ...(await postRaw(url, body)) }
  }
  await Promise.all(Array.from({ length: connections }, connection))
  return responses
}

/** Sends new requests of one kind to each server, until their cost has settled. */
export async function sendUntilWarm(
  servers: readonly Server[],
  draw: () => readonly string[],
  cpuMs = WARM_UP.cpuMs,
): Promise<void> {
  const meters = servers.map(({ pids }) => startCpuMeter(pids))
  // All servers get the same requests, so that their caches have the same contents.
  while (meters.some((usedMs) => usedMs() < cpuMs)) {
    const bodies = draw()
    await Promise.all(servers.map((server) => sendAll(server, bodies, WARM_UP.connections)))
  }
}

/** Sends each request to all servers, at even intervals until `endMs`. */
export async function sendEvenly(
  servers: readonly Omit<Server, 'pids'>[],
  bodies: readonly string[],
  endMs: number,
): Promise<ServerResponse[][]> {
  const responses: ServerResponse[][] = []
  const queue = bodies.entries()
  const startMs = performance.now()
  const untilShare = (share: number) =>
    sleep(Math.max(0, startMs + share * (endMs - startMs) - performance.now()))
  const caller = async (): Promise<void> => {
    for (const [i, body] of queue) {
      await untilShare(i / bodies.length)
      responses[i] = await Promise.all(
        servers.map(async ({ server, url }) => ({ server, ...(await postRaw(url, body)) })),
      )
    }
  }
  await Promise.all([untilShare(1), ...Array.from({ length: IN_FLIGHT_MAX }, caller)])
  return responses
}
