/**
 * Measures cost against the request rate. A geth on its own and a whole cluster get the same full blocks and the same
 * requests of `workload`'s mix, at the same time. The cluster is a node, a master that proves locally, the feed host,
 * a replica and a gateway, with their default caches.
 *
 *   --rates N,…  requests a second, in ascending order
 *   --plot FILE  draws the result as SVG
 */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createPrng } from '#base/lib/prng.ts'
import { needs } from '#test/support/prerequisites.ts'
import { exitWithError, integerFlag } from '#tools/lib/flags.ts'
import type { Bench } from './bench.ts'
import { breakEven, drawLines } from './charts.ts'
import { median } from './load.ts'
import { openBed, startNode } from './workload/bed.ts'
import { compareResponses, type ServerResponse } from './workload/compare.ts'
import { sendAll, sendEvenly, type Server } from './workload/cpu.ts'
import { Deployment, pidsOf } from './workload/deployment.ts'
import { startCpuMeter, untilIdle } from './workload/meter.ts'
import { drawRequests } from './workload/requests.ts'
import { targetsOf } from './workload/rig.ts'
import { ratioOf } from './workload/rounds.ts'
import { createRunDir } from './workload/run-dir.ts'
import { MIX, warmUp } from './workload/serving.ts'

const RATES = [0, 20, 50, 100, 200, 400]
/** A round has one block, as a slot of mainnet does. */
const ROUND_MS = 12_000
const RECENT_BLOCKS = 16

export const bench: Bench = {
  name: 'rates',
  summary: 'CPU time of a whole cluster vs. a geth on its own, at several request rates',
  flags: ['rates', 'rounds', 'plot', 'keep'],
  async run({ quick, flags, log }) {
    const rates = flags['rates']?.split(',').map(Number) ?? RATES
    if (!rates.every((rate, i) => Number.isInteger(rate) && rate > (rates[i - 1] ?? -1)))
      exitWithError('--rates', `expected whole numbers in ascending order, got ${flags['rates']}`)
    const rounds = integerFlag(flags, 'rounds', quick ? 1 : 5)
    const missing =
      process.platform === 'linux' ? needs('geth').skip : 'it reads CPU times from the /proc of Linux'
    if (missing !== undefined) exitWithError('bench rates', missing)

    await using stack = new AsyncDisposableStack()
    const { servers, measure } = await setUp(createRunDir(flags['keep']), stack, log)
    const samples: { rate: number; cores: number[] }[] = []
    for (let round = 0; round < rounds; round++)
      for (const rate of rates) {
        const cores = await measure(rate)
        log(
          `${rate} a second: ${servers.map((name, i) => `${name} ${cores[i]?.toFixed(3)}`).join(', ')} cores`,
        )
        samples.push({ rate, cores })
      }

    const coresOf = (server: number, rate: number): number[] =>
      samples.filter((sample) => sample.rate === rate).map(({ cores }) => cores[server] as number)
    const lines = servers.map((name, i) => ({ name, ys: rates.map((rate) => median(coresOf(i, rate))) }))
    if (flags['plot'] !== undefined)
      writeFileSync(flags['plot'], drawLines(rates, lines, { x: 'requests a second', y: 'CPU cores' }))
    const [geth = [], cluster = []] = lines.map(({ ys }) => ys)
    return {
      rows: rates.flatMap((rate) =>
        servers.map((server, i) => ({
          what: `${rate} requests a second`,
          server,
          millicores: Math.round(1_000 * median(coresOf(i, rate))),
          ...ratioOf(coresOf(i, rate), coresOf(0, rate)),
        })),
      ),
      headline: { break_even: breakEven(rates, cluster, geth) },
    }
  },
}

/** Starts both sides and warms them up. `measure` runs a round, and returns the cores that each of `servers` used. */
async function setUp(runDir: string, stack: AsyncDisposableStack, log: (line: string) => void) {
  const bed = await openBed('quick', log)
  log('filling the replica and the master')
  mkdirSync(join(runDir, 'alone'))
  const { net, node } = await startNode(bed, join(runDir, 'alone'), [])
  stack.defer(() => node.stop())
  const deployment = await Deployment.start('local', { bed, runDir }, stack)
  await deployment.addMaster()
  const { replica, gateway } = await deployment.addServers('r1', { history: true, cache: true })
  await deployment.untilOnPath()
  const nextBlock = async (): Promise<void> => {
    const block = await deployment.importNext()
    await net.importBlock(node, block)
    await Promise.all([deployment.announce(), net.setHead(node, block.hash)])
    await deployment.untilServed({ replica, gateway })
  }
  while (deployment.blocks.length < RECENT_BLOCKS) await nextBlock()

  const geth: Server = { server: 'geth', url: node.http, pids: [node.pid as number] }
  const drover: Server = {
    server: 'replica + gateway',
    url: gateway.url,
    pids: pidsOf({ replica, gateway }),
  }
  const metered = [geth, { server: 'whole cluster', pids: deployment.pids }, drover]
  const from = { prng: createPrng('requests'), targets: await targetsOf(deployment, bed, RECENT_BLOCKS) }
  log('warming up')
  await Promise.all([
    warmUp([drover], ['mix'], { from, nextBlock }),
    sendAll(geth, drawRequests('mix', 2, from), MIX.connections),
  ])

  const measure = async (rate: number): Promise<number[]> => {
    from.targets = await targetsOf(deployment, bed, RECENT_BLOCKS)
    const count = (rate * ROUND_MS) / 1_000
    const bodies = drawRequests('mix', count / 1_000, from).slice(0, count)
    const meters = metered.map(({ pids }) => startCpuMeter(pids))
    const endMs = performance.now() + ROUND_MS
    // Responses can be compared only while both sides have the same head.
    await nextBlock()
    const responses = await sendEvenly([geth, drover], bodies, endMs)
    await untilIdle([...geth.pids, ...drover.pids])
    const cores = meters.map((usedMs) => usedMs() / ROUND_MS)
    for (const [i, body] of bodies.entries()) compareResponses(body, responses[i] as ServerResponse[])
    await deployment.checkMasters()
    return cores
  }
  return { servers: metered.map(({ server }) => server), measure }
}
