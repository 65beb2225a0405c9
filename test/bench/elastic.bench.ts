/**
 * What it costs to add capacity: how soon an on-demand replica serves, and what its calls leave to a complete replica
 * and to the node. docs/reference/benchmarks.md describes the method.
 *
 *   --only NAME,…  `first_call`, `left` (with `node_calls`) or `cold` (`cold_peer`, `mixed_peer` and `cold_node`)
 */
import { needs } from '#test/support/prerequisites.ts'
import { exitWithError, integerFlag } from '#tools/lib/flags.ts'
import type { Bench } from './bench.ts'
import { measureColdCalls } from './elastic/cold-calls.ts'
import { measureFirstCall } from './elastic/first-call.ts'
import { measurePeerCost } from './elastic/peer-cost.ts'

const PARTS = ['first_call', 'left', 'cold']

export const bench: Bench = {
  name: 'elastic',
  summary: 'on-demand replicas vs. complete ones',
  flags: ['only', 'rounds'],
  async run({ quick: isQuick, flags, log }) {
    const parts = flags['only']?.split(',') ?? PARTS
    const unknown = parts.find((part) => !PARTS.includes(part))
    if (unknown !== undefined)
      exitWithError('--only', `expected values from ${PARTS.join(', ')}, got ${unknown}`)
    const plan = { isQuick, rounds: integerFlag(flags, 'rounds', isQuick ? 5 : 9), log }
    const missing =
      process.platform === 'linux' ? needs('geth').skip : 'it reads CPU times from the /proc of Linux'
    if (missing !== undefined) exitWithError('bench elastic', missing)

    process.env['DROVER_SKIP_SELF_CHECK'] = '*' // its calls would count as requests to the node
    const start = parts.includes('first_call') ? await measureFirstCall(plan) : undefined
    const calls = parts.includes('left') ? await measurePeerCost(plan) : undefined
    const cold = parts.includes('cold') ? await measureColdCalls(plan) : undefined
    const figures = {
      first_call: start?.ratio,
      left: calls?.left,
      node_calls: calls?.nodeCalls,
      cold_peer: cold?.coldPeer,
      mixed_peer: cold?.mixedPeer,
      cold_node: cold?.coldNode,
    }
    return {
      rows: [...(start?.rows ?? []), ...(calls?.rows ?? []), ...(cold?.rows ?? [])],
      headline: Object.fromEntries(
        Object.entries(figures).map(([name, value]) => [name, value && Number(value.toPrecision(3))]),
      ),
    }
  },
}
