/** Measures for how long each of three gateways holds new requests when the head moves, by their own histograms. */
import { holdMsAtMost, holdsAt, startGatewayGroup } from '#test/e2e/cluster/gateway-group.ts'
import { setTimeout as sleep } from 'node:timers/promises'
import { openRig } from '#test/e2e/cluster/rig.ts'
import { wholeFlag } from '#tools/flags.ts'
import type { Bench } from './bench.ts'

const BLOCK_MS = 250

export const bench: Bench = {
  name: 'flip',
  summary: 'the hold at a flip of three gateways without load, as the bounds of buckets',
  flags: ['blocks'],
  async run({ quick, flags }) {
    await using ends = new AsyncDisposableStack()
    const rig = ends.adopt(await openRig({ blockTimeMs: BLOCK_MS }), (one) => one.close())
    await rig.cluster.gateway.process.stop()
    const front = ends.use(await startGatewayGroup([rig.cluster]))
    await sleep(BLOCK_MS * wholeFlag(flags, 'blocks', quick ? 40 : 240))
    const coordinator = await front.coordinator()
    const rows = front.urls.map(async (url, i) => {
      const holds = await holdsAt([url])
      return {
        ...{ what: 'hold at a flip', server: front.gateways[i] === coordinator ? 'coordinator' : 'gateway' },
        ...{
          flips: holds.get(Infinity),
          p50MaxMs: holdMsAtMost(holds, 0.5),
          p99MaxMs: holdMsAtMost(holds, 0.99),
        },
      }
    })
    return { rows: await Promise.all(rows) }
  },
}
