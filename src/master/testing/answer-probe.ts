/** Lets a node that a test simulates answer the probe of its EVM, as a stock node with the given rules would. */
import type { Rules } from '#ethereum/chain/fork/rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { createCallRunner } from '#ethereum/evm/call/call.ts'
import { estimateGas } from '#ethereum/evm/call/estimate-gas.ts'
import { overrideState } from '#ethereum/evm/call/overrides.ts'
import { blockProbe } from '#ethereum/evm/portable/probe.ts'
import { probeState } from '#ethereum/evm/portable/probe-comparison.ts'
import { callObject } from '#ethereum/rpc/decode/call-object.ts'
import { stateOverrides } from '#ethereum/rpc/decode/overrides.ts'
import { assert } from '#base/lib/assert.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { complete } from '#base/lib/steps.ts'

const GAS_CAP = 50_000_000n

/** Returns whether a request is one of the probe's. */
export function isProbeRequest(method: string, [call]: readonly unknown[]): boolean {
  if (method !== 'eth_call' && method !== 'eth_estimateGas') return false

  const { programs, short, estimates } = blockProbe()
  const text = JSON.stringify(call)
  return [...programs, ...short.programs, ...Object.values(estimates)].some(
    (program) => JSON.stringify(program.call) === text,
  )
}

/** Returns the result of a request of the probe at a block. */
export function answerProbe(
  method: string,
  [call, , overrides]: readonly unknown[],
  { header, rules }: { readonly header: Header; readonly rules: Rules },
): Hex {
  const state = overrideState(probeState(fromHex(header.parentHash)), stateOverrides(overrides, 2), undefined)
  assert(!('kind' in state), "the probe's overrides are valid")

  const runner = createCallRunner()
  const context = { view: state.view, header, rules, gasMax: GAS_CAP, pace: unpaced }
  if (method === 'eth_call') {
    const outcome = runner.call(callObject(call, 0), context)
    assert(outcome.kind === 'returned', "the probe's calls return")
    return toHex(outcome.output)
  }

  const estimate = complete(estimateGas(runner, callObject(call, 0), context))
  assert(estimate.kind === 'estimated', "the probe's estimates succeed")
  return `0x${estimate.gas.toString(16)}`
}
