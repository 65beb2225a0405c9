/**
 * Compares the node's results for the *probe* (probe.ts) with those under a chain's rule set. Unlike a call
 * profile, nothing is fitted to the node: the fork, the prices and the environment are those that a replica
 * with trusted rules would use.
 */
import { isActive, type Rules } from '#ethereum/chain/fork/rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { fromHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { blockProbe } from './probe.ts'
import {
  compareOutputs,
  equalEstimates,
  type ProbeOutputs,
  probeState,
  requireRows,
  wordOf,
} from './probe-comparison.ts'

/** Returns whether the probe can run under these rules. Its driver needs shifts and EXTCODEHASH. */
export function canProbe(rules: Rules): boolean {
  return isActive(rules, 'constantinople')
}

/**
 * Lists the opcodes, prices, precompiles and estimates in which the node differs from `rules` at a block.
 *
 * @throws Fault evm/not-portable if the outputs do not have the form of the probe's
 */
export function rulesDifferences(
  { outputs, estimates }: ProbeOutputs,
  header: Header,
  rules: Rules,
): string[] {
  const theirs = requireRows(outputs)

  // Take the base fees from the node, because stock nodes differ in whether a call without fees sees them.
  const { blob, ...block } = environmentOf(header, rules, 'call')
  const environment = {
    ...block,
    baseFee: BigInt.asUintN(64, wordOf(theirs, 'BASEFEE')),
    blob: blob && { ...blob, gasPrice: BigInt.asUintN(128, wordOf(theirs, 'BLOBBASEFEE')) },
  }
  const view = probeState(fromHex(header.parentHash))
  const context = { view, environment, origin: new Uint8Array(20), pace: unpaced }

  const probe = blockProbe()
  const { isEqual, otherStartGas } = compareOutputs(outputs, context)
  const items = probe.items
    .filter((_, i) => !isEqual[i])
    .map(({ name, to }) => name?.split(' ')[0] ?? `the precompile 0x${BigInt(to).toString(16)}`)

  // Ignore a delegation before EIP-7702. Only an override can create one, and stock nodes differ about it.
  const calls = items.filter((name) => name !== 'delegation' || isActive(rules, 'prague'))

  const equal = equalEstimates(estimates, context)
  const otherEstimates = Object.keys(probe.estimates).filter((name) => !equal.includes(name))
  return [...calls, ...otherStartGas, ...otherEstimates.map((name) => `the estimate ${name}`)]
}
