/**
 * Builds the *samples* of portable calls, which repeat a served call or estimate at the node, and the keys under which
 * a difference *refutes* calls (docs/internals/portable-calls.md#sampling).
 *
 * A *function key* names one function of a contract, either as a callee or as a call's recipient. It has a suffix if
 * the difference needs state overrides, or shows only in estimates. A narrower key adds an *input*: all that the
 * caller has chosen, so that a difference which it provokes with one field refutes no call without that field.
 */
import type { Comparison, Culprit, Program, Sample } from '#ethereum/chain/call-profile.ts'
import { type Hex, toHex, utf8 } from '#base/lib/bytes.ts'
import type { Steps } from '#base/lib/steps.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { Callee } from '#ethereum/revm/usage.ts'
import { calleesOf, comparisonOf, itemOf, programOfRun, senderKey } from './checks.ts'
import type { EstimatedRun } from './estimate.ts'
import { addressOf, type GuardContext, type GuardedRun } from './guard.ts'
import { driverFor } from './probe.ts'
import { quantityOf, runProgram } from './program.ts'

/** The key that refutes all calls. */
export const SUSPENDED = '*'
/** The length of `0x` and a selector. */
export const SELECTOR_LENGTH = 10

const OVERRIDDEN = ' overridden'
const ESTIMATED = ' estimated'

/** One call to a contract. */
export interface Target {
  readonly to: Hex | undefined
  readonly data: Hex
}

/** A sample, with the calls that its `parts` make. */
export interface SampledCall {
  readonly sample: Sample
  readonly callees: readonly Target[]
}

/** The keys that refute a culprit. */
export interface CulpritKeys {
  readonly target: Target
  /** The key of the function, within the sample's scope. */
  readonly ofFunction: string
  /** The key of this input to it. */
  readonly ofInput: string
  /** The key of the function if it also differs for another input, without overrides. */
  readonly ofAnyInput: string
}

/** Builds the check that repeats a served call at the node, with the program that finds the cause of a difference. */
export function* sampleOf(run: GuardedRun | EstimatedRun, context: GuardContext): Steps<SampledCall> {
  const { environment, origin, gasCap } = run.block

  // Sort the innermost callees first: a callee has always used less gas than the frames that enclose it.
  const sorted = calleesOf(run).sort((a, b) => a.gasUsed - b.gasUsed)
  const callees = firstWithin(sorted, Number(gasCap / 2n))
  const driver = driverFor(callees.map(itemOf))
  const { view } = run.prepared.overridden
  const outcome = yield* runProgram(driver, { ...context, view, environment, origin, gas: gasCap })
  const parts = comparisonOf(driver, outcome)

  const scope = run.prepared.request.state.size > 0 ? OVERRIDDEN : ''
  const sample: Sample = {
    kind: 'sample',
    ...(comparisonOf(programOfRun(run), run.outcome) as Comparison),
    sender: senderKey(run),
    recipient: `to ${functionOf(recipientOf(run))}${scope}`,
    parts: parts && { ...parts, callees: callees.map((callee) => addressOf(callee) + scope) },
    ...('estimate' in run && {
      estimate: { call: run.prepared.request.json, gas: quantityOf(run.estimate) },
    }),
  }
  return { sample, callees: callees.map(targetOf) }
}

/** Returns the keys that refute the culprit of a sample, unless that is its sender. */
export function keysOf({ sample, callees }: SampledCall, culprit: Culprit): CulpritKeys {
  const { to, data = '0x' } = sample.call
  const callee = culprit.kind === 'callee' ? callees[culprit.index] : undefined
  const target = callee ?? { to, data }

  const name = `${callee ? '' : 'to '}${functionOf(target)}`
  const estimated = culprit.kind === 'estimate' ? ESTIMATED : ''
  const ofFunction = `${name}${sample.overrides ? OVERRIDDEN : ''}${estimated}`
  const input = callee?.data ?? wholeInputOf(sample.call, sample.estimate?.call)
  const ofInput = inputKey(ofFunction, input, sample.overrides)
  return { target, ofFunction, ofInput, ofAnyInput: name + estimated }
}

/** Returns the key which says that some inputs to a function are refuted, so that only its inputs need hashing. */
export function someInputsKey(ofFunction: string): string {
  return `${ofFunction} inputs`
}

/** Returns true if a run depends on anything that is refuted. */
export function isRefuted(run: GuardedRun, refuted: ReadonlySet<string>): boolean {
  if (refuted.has(SUSPENDED) || refuted.has(senderKey(run) ?? '')) return true

  const scopes = run.prepared.request.state.size > 0 ? ['', OVERRIDDEN] : ['']
  const matches = (name: string, scope: string, input: () => string): boolean => {
    const ofFunction = name + scope
    if (refuted.has(ofFunction)) return true
    if (!refuted.has(someInputsKey(ofFunction))) return false

    const overrides = scope.startsWith(OVERRIDDEN) ? programOfRun(run).overrides : undefined
    return refuted.has(inputKey(ofFunction, input(), overrides))
  }

  const recipient = `to ${functionOf(recipientOf(run))}`
  const wholeInput = (): string =>
    wholeInputOf(programOfRun(run).call, 'estimate' in run ? run.prepared.request.json : undefined)
  const recipientScopes =
    'estimate' in run ? [...scopes, ...scopes.map((scope) => scope + ESTIMATED)] : scopes
  if (recipientScopes.some((scope) => matches(recipient, scope, wholeInput))) return true

  // A master of release 0.4.0 refutes a callee by its address alone.
  return calleesOf(run).some((callee) => {
    const to = addressOf(callee)
    const name = functionOf({ to, data: selectorOf(callee.input) })
    return scopes.some((scope) => refuted.has(to + scope) || matches(name, scope, () => toHex(callee.input)))
  })
}

/** Returns the first callees, as far as the gas that they have used stays within `gasMax`. */
function firstWithin(callees: readonly Callee[], gasMax: number): Callee[] {
  let gas = 0
  return callees.filter(({ gasUsed }) => (gas += gasUsed) <= gasMax)
}

function targetOf(callee: Callee): Target {
  return { to: addressOf(callee), data: toHex(callee.input) }
}

/** Returns the recipient of a run, with only the selector of its input. */
function recipientOf({ prepared: { call } }: GuardedRun): Target {
  return { to: call.to && toHex(call.to), data: call.input ? selectorOf(call.input) : '0x' }
}

function selectorOf(input: Uint8Array): Hex {
  return toHex(input, 0, Math.min(4, input.length))
}

function functionOf({ to, data }: Target): string {
  return to === undefined ? 'none' : `${to} ${data.slice(0, SELECTOR_LENGTH)}`
}

/**
 * Returns all fields of a call as text.
 *
 * @param estimate the request, if the call has decided an estimate. That call's own gas depends on the state.
 */
function wholeInputOf({ gas, ...fields }: Program['call'], estimate: { gas?: unknown } | undefined): string {
  return JSON.stringify([fields, estimate === undefined ? gas : estimate.gas])
}

function inputKey(ofFunction: string, input: string, overrides: Program['overrides']): string {
  return `${ofFunction} ${toHex(keccak256(utf8(input + JSON.stringify(overrides ?? {}))), 0, 16)}`
}
