/**
 * Measures whether an on-demand replica adds load (P12): to a complete replica beside it, and to the node if there is
 * none. Each round has a new block and new requests, and every response is compared with geth's.
 */
import assert from 'node:assert/strict'
import { createPrng } from '#base/lib/prng.ts'
import type { BenchRow } from '#test/bench/bench.ts'
import { median } from '#test/bench/load.ts'
import { openBed } from '#test/bench/workload/bed.ts'
import { sendAll, sendEvenly, type Server } from '#test/bench/workload/cpu.ts'
import { Deployment, type Member, metricOf, pidOf, until } from '#test/bench/workload/deployment.ts'
import { startCpuMeter, untilIdle } from '#test/bench/workload/meter.ts'
import { bodyOf, drawRequests } from '#test/bench/workload/requests.ts'
import { ratioOf, takeTurns } from '#test/bench/workload/rounds.ts'
import { createRunDir } from '#test/bench/workload/run-dir.ts'
import { result } from '#test/support/json-rpc.ts'
import type { Plan } from './first-call.ts'
import { callOf, KEY_PATTERNS, type KeyPattern } from './key-patterns.ts'

const CONNECTIONS = 4
/** Calls arrive at a fixed rate, because a server needs far less CPU time for a call if the next one is waiting. */
const TURN_MS = 1_200
const WARM_UP_ROUNDS = 3
const PEER_REQUESTS = 'drover_replica_state_peer_requests_total'
const CALLS_PER_TURN = { short: 600, long: 40 }

interface ColdCalls {
  /** The complete replica's CPU time with an on-demand one ÷ without, for the worst pattern of keys. */
  readonly coldPeer: number
  /** The same for the calls and estimates of the provider mix. */
  readonly mixedPeer: number
  /** The node's CPU time for new keys, through a cluster without a complete replica ÷ directly. */
  readonly coldNode: number
  readonly rows: readonly BenchRow[]
}

interface Load {
  readonly what: string
  /** Both measure the same process. The first is the baseline. */
  readonly servers: readonly [Server, Server]
  draw(): string[]
}

/** @throws if a response differs from geth's, or is an error */
export async function measureColdCalls({ isQuick, rounds, log }: Plan): Promise<ColdCalls> {
  const bed = await openBed(isQuick ? 'quick' : 'full', log)
  await using stack = new AsyncDisposableStack()
  const deployment = await Deployment.start('witness', { bed, runDir: createRunDir(undefined) }, stack)
  await deployment.addMaster()
  await nextBlock(deployment, [])

  log('starting replicas with and without the full state')
  const { replica: complete, gateway: alone } = await deployment.addServers('complete', { apart: true })
  const onDemand = await deployment.addOnDemandReplica('on-demand', complete)
  const empty = await deployment.addEmptyReplica('empty')
  const both = await deployment.addGateway('both', [complete, onDemand])
  const cold = await deployment.addGateway('cold', [empty])

  const node: Server = { server: 'geth', url: deployment.node.http, pids: [deployment.node.pid as number] }
  const atPeer = [
    { server: 'complete replica', url: alone.url, pids: [pidOf(complete)] },
    { server: 'beside an on-demand replica', url: both.url, pids: [pidOf(complete)] },
  ] as const
  const atNode = [node, { ...node, server: 'geth, behind an on-demand replica', url: cold.url }] as const

  let seed = 0
  const drawPattern = (pattern: KeyPattern): string[] =>
    Array.from({ length: CALLS_PER_TURN[pattern === '20,000 hashes' ? 'long' : 'short'] }, () =>
      bodyOf(['eth_call', ...callOf(pattern, `${seed++}`)]),
    )
  const from = { prng: createPrng('cold calls'), targets: { ...bed, blocks: [], transactions: [] } }
  const loads: Load[] = [
    ...KEY_PATTERNS.map((what) => ({ what, servers: atPeer, draw: () => drawPattern(what) })),
    {
      what: 'calls and estimates of the mix',
      servers: atPeer,
      // The mix has 10 estimates in 1,000 requests, and a draw of that kind has 60.
      draw: () => [...drawRequests('calls', 1, from), ...drawRequests('estimateSwap', 1 / 6, from)],
    },
    { what: '10 new slots', servers: atNode, draw: () => drawPattern('10 new slots') },
  ]

  const us = loads.map((): [number[], number[]] => [[], []])
  /** In the last round. */
  const fetches: number[] = []
  for (let round = 0; round < WARM_UP_ROUNDS + rounds; round++) {
    await nextBlock(deployment, [onDemand, empty, alone, both, cold])
    for (const [i, load] of loads.entries()) {
      const fetchesBefore = await metricOf(onDemand, PEER_REQUESTS)
      const figures = await measureRound(load, { round, node })
      fetches[i] = (await metricOf(onDemand, PEER_REQUESTS)) - fetchesBefore
      if (round >= WARM_UP_ROUNDS) for (const [side, figure] of figures.entries()) us[i]?.[side]?.push(figure)
    }
  }

  const rows = loads.map(({ what, servers }, i) => {
    const [baseline = [], figures = []] = us[i] ?? []
    return {
      what,
      server: servers[1].server,
      us: Math.round(median(figures)),
      ...ratioOf(figures, baseline),
      fetches: fetches[i] ?? 0,
    }
  })
  const ratios = rows.map(({ ratio }) => ratio)
  const [mixedPeer = Number.NaN, coldNode = Number.NaN] = ratios.splice(KEY_PATTERNS.length)
  return { coldPeer: Math.max(...ratios), mixedPeer, coldNode, rows }
}

/** Returns each server's CPU time for a request, in microseconds. */
async function measureRound(
  { what, servers, draw }: Load,
  { round, node }: { readonly round: number; readonly node: Server },
): Promise<number[]> {
  // Each server gets calls of its own, because the first would otherwise warm the caches for the second.
  return takeTurns(round, servers, async (server) => {
    const bodies = draw()
    const meter = startCpuMeter(server.pids)
    const responses = await sendEvenly([server], bodies, performance.now() + TURN_MS)
    await untilIdle(server.pids)
    const cpuMs = meter()

    const expected = await sendAll(node, bodies, CONNECTIONS)
    const [ours, theirs] = [responses.flat(), expected].map((all) =>
      all.map(({ body }) => JSON.parse(body.toString()).result),
    )
    assert.ok(!theirs?.includes(undefined), `${what}: geth has failed a call`)
    assert.deepEqual(ours, theirs, what)
    return (1_000 * cpuMs) / bodies.length
  })
}

/** Imports the bed's next block, and waits until these members serve it. */
export async function nextBlock(deployment: Deployment, members: readonly Member[]): Promise<void> {
  const { number } = await deployment.importNext()
  await deployment.announce()
  for (const one of members)
    await until(
      one,
      'serve the head',
      async () => Number(await result(one.url, 'eth_blockNumber')) === number,
    )
  await untilIdle(deployment.pids)
}
