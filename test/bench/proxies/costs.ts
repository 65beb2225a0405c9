/** What a setup costs: CPU time for each request, and disk space. */
import { execFileSync } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { createPrng } from '#base/lib/prng.ts'
import { median } from '#test/bench/load.ts'
import { compareResponses, type ServerResponse } from '#test/bench/workload/compare.ts'
import { runTurn } from '#test/bench/workload/cpu.ts'
import { startCpuMeter, untilIdle } from '#test/bench/workload/meter.ts'
import { drawRequests } from '#test/bench/workload/requests.ts'
import { takeTurns } from '#test/bench/workload/rounds.ts'
import { targetsOf } from '#test/bench/workload/rig.ts'
import { type Chain, headOf, untilAt } from './chain.ts'
import type { Setup } from './setup.ts'

const CONNECTIONS = 4
const IDLE_MS = 4_000
const SETTLE_MS_MAX = 500

interface Plan {
  /** Rounds that only the setups with a JIT compiler get first. A replica is warm after about 10,000 requests. */
  readonly jitRounds: number
  readonly warmUpRounds: number
  readonly rounds: number
  readonly log: (line: string) => void
}

/**
 * Returns each setup's CPU microseconds for a request of the provider mix, as the median of the rounds. All setups
 * poll the same nodes, so what the processes use when idle is subtracted.
 *
 * @throws if a response differs from that of the first setup, is an error, or was forwarded by Drover
 */
export async function measureRequests(
  { bed, network, prepared }: Chain,
  setups: readonly Setup[],
  plan: Plan,
): Promise<number[]> {
  const blocks = prepared.slice(0, -1)
  const targets = await targetsOf({ node: network.builder, blocks }, bed, blocks.length)
  const from = { prng: createPrng('requests'), targets }
  // Gateways cache responses until the head moves, so without a new block they would reuse those of earlier rounds.
  const beginRound = async (): Promise<string[]> => {
    await network.block()
    const head = await headOf(network.builder.http)
    for (const url of setups.flatMap(({ urls, balancer }) => [...urls, balancer.url]))
      await untilAt(url, head)
    await untilIdle(
      setups.flatMap((setup) => setup.pids()),
      SETTLE_MS_MAX,
    )
    return drawRequests('mix', 1, from)
  }
  for (const { name, balancer, pids } of setups.filter(({ hasJit }) => hasJit)) {
    const server = { server: name, url: balancer.url, pids: [balancer.pid as number, ...pids()] as const }
    for (let round = 0; round < plan.jitRounds; round++)
      await runTurn(server, await beginRound(), CONNECTIONS)
  }
  const servers = await Promise.all(
    setups.map(async (setup) => {
      const pids = [setup.balancer.pid as number, ...setup.pids()] as const
      const idleCpuMs = startCpuMeter(pids)
      await sleep(IDLE_MS)
      return {
        server: setup.name,
        url: setup.balancer.url,
        pids,
        idleCores: idleCpuMs() / IDLE_MS,
        us: [] as number[],
      }
    }),
  )
  for (let round = 0; round < plan.warmUpRounds + plan.rounds; round++) {
    const bodies = await beginRound()
    const turns = await takeTurns(round, servers, async (server) => {
      const startMs = performance.now()
      const { responses, cpuMs } = await runTurn(server, bodies, CONNECTIONS)
      const idleMs = server.idleCores * (performance.now() - startMs)
      server.us.push((1_000 * (cpuMs - idleMs)) / bodies.length)
      return responses
    })
    for (const [i, body] of bodies.entries())
      compareResponses(
        body,
        turns.map((responses) => responses[i] as ServerResponse),
      )
  }
  for (const { server, us } of servers)
    plan.log(`  ${server}, µs in each round: ${us.slice(plan.warmUpRounds).map(Math.round).join(', ')}`)
  return servers.map(({ us }) => median(us.slice(plan.warmUpRounds)))
}

/** Returns the megabytes that the files of a directory occupy. */
export function diskMb(dir: string): number {
  return Number.parseInt(execFileSync('du', ['-s', '--block-size=1', dir], { encoding: 'utf8' }), 10) / 1e6
}
