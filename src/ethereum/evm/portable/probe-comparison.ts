/**
 * Runs the *probe* (probe.ts) on Drover's EVM, and compares the results with the node's. In the probe, a
 * contract calls many small contracts, the *snippets*, and returns a *row* with the output and gas of each.
 */
import type { Program } from '#ethereum/chain/call-profile.ts'
import { Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { complete } from '#base/lib/steps.ts'
import { searchGas, TRANSACTION_GAS_MAX } from '#ethereum/evm/call/estimate-gas.ts'
import { blockProbe, type ProbeCalls, type Row, rowsOf } from './probe.ts'
import { type ProgramContext, runProgram } from './program.ts'

/** The gas limit of the local run from which the node's gas cap is derived. */
const TRIAL_GAS = 1_000_000n

/** The node's results for the programs of the probe. An entry of `estimates` is undefined if that estimate failed. */
export interface ProbeOutputs {
  readonly outputs: readonly string[]
  readonly estimates: readonly (string | undefined)[]
}

/** What the probe runs on. Its gas cap follows from the node's outputs. */
export type ProbeContext = Omit<ProgramContext, 'gas'>

export interface OutputComparison {
  /** The rows of Drover's EVM. */
  readonly rows: readonly Row[]
  /** For each item of the probe, whether the node has the same row. */
  readonly isEqual: readonly boolean[]
  readonly gasCap: bigint
  /** Lists `defaultGas` and `givenGas` if a call without or with a gas limit starts with other gas at the node. */
  readonly otherStartGas: readonly string[]
}

/**
 * Returns the rows of the node's outputs.
 *
 * @throws Fault evm/not-portable if the outputs do not have the form of the probe's
 */
export function requireRows(outputs: ProbeOutputs['outputs'], { items }: ProbeCalls = blockProbe()): Row[] {
  const rows = rowsOf(outputs[0] ?? '')
  const hasWholeWords = outputs.every((output) => /^0x([\da-f]{64})+$/.test(output))
  if (hasWholeWords && rows.length === items.length) return rows

  throw new Fault(
    'evm/not-portable',
    'the node ignores state overrides, or has changed the output of the probe',
  )
}

/** Runs the probe's calls, and compares their outputs with the node's. */
export function compareOutputs(
  outputs: ProbeOutputs['outputs'],
  context: ProbeContext,
  { programs, items }: ProbeCalls = blockProbe(),
): OutputComparison {
  const run = (program: Program, gas: bigint): string => {
    const outcome = complete(runProgram(program, { ...context, gas }))
    return outcome.kind === 'returned' ? toHex(outcome.output) : '0x0'
  }

  // The probe has three programs. The first runs the snippets, and the others show the gas that a call starts
  // with, without and with a gas limit. Derive the node's gas cap from the second, by comparing its start gas
  // with that of a local run at a known limit.
  const startGas = (output = '0x0'): bigint => BigInt(output.slice(0, 66))
  const gasCap = BigInt.asUintN(64, TRIAL_GAS + startGas(outputs[1]) - startGas(run(programs[1], TRIAL_GAS)))

  const output = run(programs[0], gasCap)
  const theirs = rowsOf(outputs[0] ?? '')
  const rows = rowsOf(output)
  const isEqual = items.map(({ name }, i) => comparedText(theirs[i], name) === comparedText(rows[i], name))

  const otherStartGas: string[] = []
  if (startGas(output) !== startGas(outputs[0])) otherStartGas.push('defaultGas')
  if (startGas(run(programs[2], gasCap)) !== startGas(outputs[2])) otherStartGas.push('givenGas')
  return { rows, isEqual, gasCap, otherStartGas }
}

/**
 * Returns the part of an item's row that is compared. For a precompile, which has no name, that is only the
 * gas and the first word. The rest includes its code hash, which depends on whether someone has sent it ether.
 */
export function comparedText(row: Row | undefined, name?: string): string | undefined {
  return name ? row?.text : `${row?.gasUsed} ${row?.word}`
}

/** Makes the probe's estimates, and returns the names of those that equal the node's. */
export function equalEstimates(theirs: ProbeOutputs['estimates'], context: ProbeContext): string[] {
  const equal = Object.entries(blockProbe().estimates).filter(([, { tolerance, ...program }], i) => {
    if (!/^0x[\da-f]+$/.test(theirs[i] ?? '')) return false

    const attempt = (gas: bigint) => runProgram(program, { ...context, gas })
    const isTransfer = program.call.data === undefined
    const ours = complete(searchGas(attempt, { bound: TRANSACTION_GAS_MAX, isTransfer }))
    return ours.kind === 'estimated' && Math.abs(Number(theirs[i]) / Number(ours.gas) - 1) <= tolerance
  })
  return equal.map(([name]) => name)
}

/** Returns a state that is empty apart from the parent's hash. The probe brings all its accounts as overrides. */
export function probeState(parentHash: Uint8Array): StateView {
  return {
    account: () => Lookup.absent,
    slot(_address, _slot, out) {
      out.fill(0, 0, 32)
      return Lookup.absent
    },
    code: () => undefined,
    blockHash(_number, out) {
      out.set(parentHash)
      return Lookup.found
    },
  }
}

/** Returns the first output word of the snippet with this name. */
export function wordOf(rows: readonly Row[], name: string, { items }: ProbeCalls = blockProbe()): bigint {
  return rows[items.findIndex((item) => item.name === name)]?.word ?? 0n
}
