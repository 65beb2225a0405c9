/**
 * Benchmark: how long each gateway in a group of three pauses new requests during a head switch. The
 * durations come from the gateways' own histograms.
 */
import { holdMsAtMost, holdsAt, startGatewayGroup } from '#test/e2e/cluster/gateway-group.ts'
import { setTimeout as sleep } from 'node:timers/promises'
import { openRig } from '#test/e2e/cluster/rig.ts'
import { integerFlag } from '#tools/flags.ts'
import type { Bench } from './bench.ts'

const BLOCK_MS = 250

export const bench: Bench = {
  name: 'head-switch',
  summary: 'request pause during a head switch of three idle gateways, as upper bounds of histogram buckets',
  flags: ['blocks'],
  async run({ quick, flags }) {
    await using stack = new AsyncDisposableStack()
    const rig = stack.adopt(await openRig({ blockTimeMs: BLOCK_MS }), (one) => one.close())
    await rig.cluster.gateway.process.stop()
    const group = stack.use(await startGatewayGroup([rig.cluster]))
    await sleep(BLOCK_MS * integerFlag(flags, 'blocks', quick ? 40 : 240))
    const coordinator = await group.coordinator()
    const rows = group.urls.map(async (url, i) => {
      const holds = await holdsAt([url])
      return {
        what: 'pause during a head switch',
        server: group.gateways[i] === coordinator ? 'coordinator' : 'gateway',
        switches: holds.get(Infinity),
        p50MaxMs: holdMsAtMost(holds, 0.5),
        p99MaxMs: holdMsAtMost(holds, 0.99),
      }
    })
    return { rows: await Promise.all(rows) }
  },
}
