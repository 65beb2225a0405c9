/** Measures recorded mainnet transactions as calls in rotation, which reach many more contracts than the mix does. */
import type { BenchRow } from '#test/bench/bench.ts'
import { toHex } from '#test/e2e/geth/devnet.ts'
import { measureCpu, sendAll } from './cpu.ts'
import { openMainnetBed } from './mainnet-bed.ts'
import { bodyOf } from './requests.ts'
import { type ChainPlan, reportRows, Rig } from './rig.ts'
import { MIX } from './serving.ts'

/** As many as for the calls of the mix. */
const WARM_UP_CALLS = 30_000

/** @param plan.scale the number of rotations in a round */
export async function measureMainnetCalls(
  what: string,
  plan: ChainPlan & { readonly scale: number },
): Promise<BenchRow[]> {
  const bed = await openMainnetBed(plan.log)
  await using stack = new AsyncDisposableStack()
  const rig = await Rig.startChain(what, { ...plan, chain: bed }, stack)

  // Each rotation has one more unit of gas, so that no cache of results can serve it.
  let rotations = 0
  const rotate = (): string[] => {
    rotations++
    return bed.calls.map((call) =>
      bodyOf(['eth_call', { ...call, gas: toHex(Number(call.gas) + rotations) }, 'latest']),
    )
  }

  plan.log(`warming up with ${bed.calls.length} calls`)
  while (rotations * bed.calls.length < WARM_UP_CALLS) {
    const bodies = rotate()
    await Promise.all(rig.drovers.map((server) => sendAll(server, bodies, MIX.connections)))
  }

  const results = await measureCpu(rig.servers, {
    ...MIX,
    what,
    rounds: plan.rounds,
    warmUpRounds: 1,
    repeater: rig.repeater,
    beforeRound: () => rig.nextBlock(),
    draw: () => Array.from({ length: plan.scale }, rotate).flat(),
  })
  await rig.checkNodeUnused()
  return reportRows(results, plan.log)
}
