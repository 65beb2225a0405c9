/**
 * Measures what quotes and swap estimates cost a complete replica if a warm on-demand replica serves them, against
 * serving them itself. Each round has a new block and new requests, and every response is compared with geth's.
 */
import assert from 'node:assert/strict'
import { createPrng } from '#base/lib/prng.ts'
import type { BenchRow } from '#test/bench/bench.ts'
import { median } from '#test/bench/load.ts'
import { openBed } from '#test/bench/workload/bed.ts'
import { compareResponses, type ServerResponse } from '#test/bench/workload/compare.ts'
import { runTurn, sendAll } from '#test/bench/workload/cpu.ts'
import { Deployment, metricOf, pidOf } from '#test/bench/workload/deployment.ts'
import { startCpuMeter } from '#test/bench/workload/meter.ts'
import { drawRequests } from '#test/bench/workload/requests.ts'
import { ratioOf, takeTurns } from '#test/bench/workload/rounds.ts'
import { createRunDir } from '#test/bench/workload/run-dir.ts'
import { nextBlock } from './cold-calls.ts'
import type { Plan } from './first-call.ts'

const LOADS = ['quoteSmall', 'quoteLarge', 'estimateSwap'] as const
const CONNECTIONS = 4
const WARM_UP_ROUNDS = 6

interface PeerCost {
  /** The median ratio of the complete replica's CPU times. */
  readonly left: number
  /** Requests to the node for each call, including those of the warm-up. */
  readonly nodeCalls: number
  readonly rows: readonly BenchRow[]
}

/** @throws if a response differs from geth's, or is an error */
export async function measurePeerCost({ isQuick, rounds, log }: Plan): Promise<PeerCost> {
  const bed = await openBed(isQuick ? 'quick' : 'full', log)
  await using stack = new AsyncDisposableStack()
  const deployment = await Deployment.start('witness', { bed, runDir: createRunDir(undefined) }, stack)
  const master = await deployment.addMaster()
  log('filling a complete replica with the workload')
  await nextBlock(deployment, [])
  const { replica: complete } = await deployment.addServers('complete', { apart: true })
  const onDemand = await deployment.addOnDemandReplica('on-demand', complete)

  const from = { prng: createPrng('elastic'), targets: { ...bed, blocks: [], transactions: [] } }
  const nodeCalls = (): Promise<number> => metricOf(master, 'drover_master_forwarded_calls_total')
  const nodeCallsBefore = await nodeCalls()
  const us = { itself: [], left: [], onDemand: [] } as Record<string, number[]>
  let calls = 0
  for (let round = 0; round < WARM_UP_ROUNDS + rounds; round++) {
    await nextBlock(deployment, [complete, onDemand])
    const bodies = LOADS.flatMap((load) => drawRequests(load, isQuick ? 1 : 4, from))
    const expected = await sendAll({ server: 'geth', url: deployment.node.http }, bodies, CONNECTIONS)
    const [itself, through] = await takeTurns(round, [complete, onDemand], async (member) => {
      const completeMs = startCpuMeter([pidOf(complete)])
      const turn = await runTurn(
        { server: member.id, url: member.url, pids: [pidOf(member)] },
        bodies,
        CONNECTIONS,
      )
      for (const [i, body] of bodies.entries())
        compareResponses(body, [expected[i], turn.responses[i]] as ServerResponse[])
      return { completeMs: completeMs(), ownMs: turn.cpuMs }
    })
    calls += bodies.length
    const figures = { itself: itself?.completeMs, left: through?.completeMs, onDemand: through?.ownMs }
    for (const [name, ms = Number.NaN] of Object.entries(figures))
      if (round >= WARM_UP_ROUNDS) us[name]?.push((1_000 * ms) / bodies.length)
  }
  const fetched = await metricOf(onDemand, 'drover_replica_state_keys_fetched_total{source="replica"}')
  assert.ok(fetched > 0, 'the on-demand replica has fetched nothing')
  const row = (server: string, column: readonly number[] = []) => ({
    what: 'quotes and swap estimates',
    server,
    us: Math.round(median(column)),
    ...ratioOf(column, us['itself'] ?? []),
  })
  const left = row('complete replica, as the peer', us['left'])
  return {
    left: left.ratio,
    nodeCalls: ((await nodeCalls()) - nodeCallsBefore) / calls,
    rows: [row('complete replica', us['itself']), left, row('on-demand replica', us['onDemand'])],
  }
}
