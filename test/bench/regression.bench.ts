/**
 * Compares a whole cluster with that of another commit, on the bed of `workload`. Each has its own geth, an embedded feed,
 * a master that proves locally, a replica, a control store and a gateway group of one.
 *
 *   --project DIR  an installed checkout of the other commit. The default is this one, which shows the noise.
 */
import { mkdirSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { createPrng } from '#base/lib/prng.ts'
import { needs } from '#test/support/prerequisites.ts'
import { exitWithError, integerFlag } from '#tools/lib/flags.ts'
import type { Bench } from './bench.ts'
import { median } from './load.ts'
import { openBed } from './workload/bed.ts'
import { measureCpu } from './workload/cpu.ts'
import { Deployment, pidsOf } from './workload/deployment.ts'
import { followBlock, subscribe } from './workload/heads.ts'
import { bundleCheckout } from './workload/other-checkout.ts'
import { drawRequests, needsHistory } from './workload/requests.ts'
import { targetsOf } from './workload/rig.ts'
import { ratioOf, takeTurns } from './workload/rounds.ts'
import { createRunDir } from './workload/run-dir.ts'
import { MIX } from './workload/serving.ts'

const PLANS = {
  quick: { warmUpBlocks: 6, blocks: 4, scale: 0.5 },
  full: { warmUpBlocks: 12, blocks: 12, scale: 2 },
}
const RECENT_BLOCKS = 16

export const bench: Bench = {
  name: 'regression',
  summary:
    "CPU time of a provider's requests, and the delay of a new head, vs. another checkout (--project DIR)",
  flags: ['project', 'rounds'],
  async run({ quick, flags, log }) {
    const { skip } = needs('geth')
    if (skip !== undefined) exitWithError('bench regression', skip)
    const size = quick ? 'quick' : 'full'
    const plan = PLANS[size]
    const rounds = integerFlag(flags, 'rounds', 5)
    const bed = await openBed(size, log)
    const dir = createRunDir(undefined)
    const other = flags['project'] && bundleCheckout(resolve(flags['project']), join(dir, 'checkout'))
    await using stack = new AsyncDisposableStack()

    const start = async (server: string, project?: string) => {
      const runDir = join(dir, server)
      mkdirSync(runDir)
      const deployment = await Deployment.start('local', { bed, runDir, project }, stack)
      const master = await deployment.addMaster()
      const { replica, gateway } = await deployment.addServers('r1', {
        history: needsHistory('mix'),
        group: true,
      })
      await deployment.untilOnPath()
      const urls = [deployment.nodeWebSocket, gateway.url.replace('http', 'ws')]
      const sockets = await Promise.all(urls.map((url) => subscribe(url, stack)))
      const follow = () => followBlock(deployment, master, sockets)
      return { server, url: gateway.url, pids: pidsOf({ replica, gateway }), deployment, follow }
    }
    log('attaching two clusters')
    const sides = await Promise.all([start('other', other), start('this')])

    let turn = 0
    const medianDelays = async (blocks: number): Promise<number[]> => {
      const samples: number[][] = []
      for (let i = 0; i < blocks; i++)
        samples.push(await takeTurns(turn++, sides, async (side) => (await side.follow()).delayMs))
      return sides.map((_, side) => median(samples.map((ofBlock) => ofBlock[side] as number)))
    }
    log('head delay')
    await medianDelays(plan.warmUpBlocks)
    const delays: number[][] = []
    for (let round = 0; round < rounds; round++) delays.push(await medianDelays(plan.blocks))
    const [before = [], after = []] = sides.map((_, side) => delays.map((ofRound) => ofRound[side] as number))
    for (const { deployment } of sides) await deployment.checkMasters()

    log('the mix')
    const from = {
      prng: createPrng('requests'),
      targets: await targetsOf(sides[0].deployment, bed, RECENT_BLOCKS),
    }
    const draw = () => drawRequests('mix', plan.scale, from)
    const mix = await measureCpu(sides, { ...MIX, what: 'mix', rounds, warmUpRounds: 3, draw })
    const delay = ratioOf(after, before)
    return {
      rows: [
        ...mix.map(({ row }) => row),
        { what: 'head delay, p50', server: 'other', ms: median(before) },
        { what: 'head delay, p50', server: 'this', ms: median(after), ...delay },
      ],
      headline: { mix: mix[1]?.row.ratio, head_delay: delay.ratio },
    }
  },
}
