/**
 * Counts who answers the provider mix in a cluster without rules, by the gateway's metrics. The node also gets each
 * request directly, which checks the responses and shows how much of its work the cluster still takes.
 */
import assert from 'node:assert/strict'
import { SOURCES } from '#gateway/forward/origin.ts'
import { createPrng } from '#lib/prng.ts'
import type { BenchRow } from '#test/bench/bench.ts'
import { median } from '#test/bench/load.ts'
import type { Bed } from '#test/bench/workload/bed.ts'
import { compareResponses, type ServerResponse } from '#test/bench/workload/compare.ts'
import { runTurn } from '#test/bench/workload/cpu.ts'
import { Deployment, type Member } from '#test/bench/workload/deployment.ts'
import { untilIdle } from '#test/bench/workload/meter.ts'
import { drawRequests } from '#test/bench/workload/requests.ts'
import { ratioOf, takeTurns } from '#test/bench/workload/rounds.ts'
import { targetsOf } from '#test/bench/workload/serving.ts'

const RECENT_BLOCKS = 16
const CONNECTIONS = 8

/**
 * Sends 1,000 requests after each new block. The first round only warms up.
 *
 * @throws if a response differs from the node's, or the gateway has not counted every request
 */
export async function measureMix(
  bed: Bed,
  { rounds, runDir }: { readonly rounds: number; readonly runDir: string },
): Promise<BenchRow[]> {
  await using stack = new AsyncDisposableStack()
  const deployment = await Deployment.start('walk', { bed, runDir }, stack)
  const nextBlock = async (): Promise<void> => {
    await deployment.importNext()
    await deployment.announce()
  }
  await deployment.addMaster()
  for (let i = 0; i < RECENT_BLOCKS; i++) await nextBlock()
  const servers = await deployment.addServers('r1', { history: true, cache: true })
  const pids = [deployment.node.pid as number] as const
  const routes = [
    { server: 'geth', url: deployment.node.http, pids },
    { server: 'gateway', url: servers.gateway.url, pids },
  ]
  const prng = createPrng('requests')
  const counts = new Map<string, number>(SOURCES.map((source) => [source, 0]))
  const nodeMs = { direct: [] as number[], behind: [] as number[] }
  let sent = 0
  for (let round = 0; round <= rounds; round++) {
    await nextBlock()
    await deployment.untilServed(servers)
    const bodies = drawRequests('mix', 1, { prng, targets: await targetsOf(deployment, bed, RECENT_BLOCKS) })
    const before = await callsBySource(servers.gateway)
    await untilIdle(deployment.pids)
    const turns = await takeTurns(round, routes, (route) => runTurn(route, bodies, CONNECTIONS))
    for (const [i, body] of bodies.entries())
      compareResponses(
        body,
        // Without its headers, a forwarded response is accepted.
        turns.map(({ responses }) => ({ ...(responses[i] as ServerResponse), headers: {} })),
      )
    if (round === 0) continue
    sent += bodies.length
    for (const [source, count] of await callsBySource(servers.gateway))
      counts.set(source, (counts.get(source) ?? 0) + count - (before.get(source) ?? 0))
    const [direct = 0, behind = 0] = turns.map(({ cpuMs }) => cpuMs)
    nodeMs.direct.push(direct)
    nodeMs.behind.push(behind)
  }
  await deployment.checkFeed(deployment.blocks)
  assert.equal(
    [...counts.values()].reduce((sum, count) => sum + count),
    sent,
    'the gateway has counted other requests',
  )
  counts.delete('upstream')
  const { ratio, range } = ratioOf(nodeMs.behind, nodeMs.direct)
  const what = "the node's CPU for 1,000 requests of the mix"
  return [
    ...[...counts].map(([server, count]) => ({
      what: 'who answers the mix',
      server,
      percent: (100 * count) / sent,
    })),
    { what, server: 'geth alone', nodeMs: Math.round(median(nodeMs.direct)), nodeRatio: 1 },
    {
      what,
      server: 'without rules',
      nodeMs: Math.round(median(nodeMs.behind)),
      nodeRatio: ratio,
      nodeRange: range,
    },
  ]
}

async function callsBySource({ url }: Member): Promise<Map<string, number>> {
  const text = await (await fetch(`${url}/metrics`)).text()
  const counts = new Map<string, number>()
  for (const [, source = '', count] of text.matchAll(
    /^drover_gateway_calls_total\{.*source="(\w+)".*\} (\S+)$/gm,
  ))
    counts.set(source, (counts.get(source) ?? 0) + Number(count))
  return counts
}
