/**
 * Names the facts of a guarded run, and builds the checks that the node makes for it: confirmations of the facts that it
 * lacks, and samples of a call that was served. Each check is a program, which runs here first.
 */
import type { Comparison, Confirmation, Program, ProgramCall, Sample } from '#ethereum/chain/call-profile.ts'
import { equalBytes, type Hex, toHex, utf8 } from '#base/lib/bytes.ts'
import type { Steps } from '#base/lib/steps.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { type Callee, decodeCallees, type Usage } from '#ethereum/revm/usage.ts'
import type { CallOutcome } from '#ethereum/evm/call/call.ts'
import { assemble } from './assemble.ts'
import {
  addressOf,
  type CallForm,
  type GuardContext,
  type GuardedRun,
  type GuardOutcome,
  runGuarded,
} from './guard.ts'
import type { GuardedBlock } from './guarded-block.ts'
import { driverAt, driverFor, EXAMPLE, type Item, PROBED_GAS, programOf } from './probe.ts'
import { programOfCall, quantityOf, runProgram } from './program.ts'
import { hasCode, type PortableRequest } from './request.ts'

/** The gas that a callee gets beyond twice what it has used, because in the driver nothing is warm. */
const SPARE_GAS = 200_000
/** The most callees in one confirmation, and the most confirmations for one call. Later calls confirm the rest. */
const CONFIRMED_MAX = { callees: 200, checks: 8 }

/** A block with its own profile, at which checks run. */
export interface CheckSite {
  readonly block: GuardedBlock
  readonly context: GuardContext
}

/** What the checks of one run share. */
interface Checking {
  readonly run: GuardedRun
  readonly site: CheckSite
  /** The keys of the run's system callees that are confirmed, or will be by an earlier check. */
  readonly confirmed: Set<string>
  readonly failureKey: string
}

const FACTS = {
  recipient: ({ key }: Callee) => `to ${key}`,
  sender: (address: Hex) => `from ${address}`,
  replacedCode: (address: Hex) => `code ${address}`,
  form: ({ fields, gas, needsExactGas, isCreation, senderCreates }: CallForm) =>
    `form ${gas} ${needsExactGas} ${isCreation} ${senderCreates} ${JSON.stringify(Object.entries(fields).sort(byName))}`,
}

/** Lists the keys of the facts that a run depends on. */
export function factsOf({ needs, prepared }: GuardedRun): string[] {
  const facts: string[] = needs.callees.map(({ key }) => key)
  if (needs.recipient !== undefined) facts.push(FACTS.recipient(needs.recipient))
  if (needs.sender !== undefined) facts.push(FACTS.sender(needs.sender))
  if (needs.form !== undefined) facts.push(FACTS.form(needs.form))
  for (const address of prepared.overridden.replaced) facts.push(FACTS.replacedCode(address))
  return facts
}

/**
 * Returns the key of the fact that the node has given this very call the same result. The call may then be served before
 * its callees are confirmed, so that its first use costs the node one request, as it would without Drover.
 */
export function sameResultFact(run: GuardedRun): string {
  const digest = keccak256(utf8(JSON.stringify([run.block.header.hash, programOfRun(run), factsOf(run)])))
  return `result ${toHex(digest, 0, 16)}`
}

/** Lists the keys under which a sample may have refuted something that a run depends on. */
export function refutableKeysOf(run: GuardedRun): string[] {
  const keys = [recipientKey(run), ...calleesOf(run).map(addressOf)]
  const scoped = keys.map((key) => scopeKey(key, run))
  return [FACTS.sender(toHex(run.prepared.call.from)), ...keys, ...scoped]
}

/** Builds the check that repeats a served call at the node, with the program that finds the cause of a difference. */
export function* sampleOf(run: GuardedRun, context: GuardContext): Steps<Sample> {
  const program = programOfRun(run)
  const { environment, origin, gasCap } = run.block

  // A callee has used less gas than those around it, so this puts the innermost first.
  const callees = calleesOf(run).sort((a, b) => a.gasUsed - b.gasUsed)
  const driver = driverFor(itemsWithin(callees, Number(gasCap / 2n)))
  const { view } = run.prepared.overridden
  const outcome = yield* runProgram(driver, { ...context, view, environment, origin, gas: gasCap })
  const parts = comparisonOf(driver, outcome)

  return {
    kind: 'sample',
    ...(comparisonOf(program, run.outcome) as Comparison),
    sender: senderKey(run),
    recipient: scopeKey(recipientKey(run), run),
    parts: parts && { ...parts, callees: callees.map((callee) => scopeKey(addressOf(callee), run)) },
  }
}

/**
 * Builds the checks that confirm the facts that a run lacks. Each may be made only if all before it were confirmed.
 *
 * @param options.needsResultOnly true if the caller gets only the run's output, so that an equal result is enough
 * @param options.failureKey see {@link Confirmation}
 * @returns undefined if no check can confirm one of the facts
 */
export function* confirmationsFor(
  run: GuardedRun,
  unknown: ReadonlySet<string>,
  options: { readonly site: CheckSite; readonly needsResultOnly: boolean; readonly failureKey: string },
): Steps<Confirmation[] | undefined> {
  const { site, needsResultOnly, failureKey } = options
  const { needs } = run
  const confirmed = new Set(needs.callees.map(({ key }) => key).filter((key) => !unknown.has(key)))
  const checking: Checking = { run, site, confirmed, failureKey }
  const checks: (Confirmation | undefined)[] = []

  for (const [fact, program] of programsFor(run, site.block))
    if (unknown.has(fact)) checks.push(yield* confirmationOf(program, [fact], site))

  // The call itself is the check of its recipient. If nothing else is new, its result makes a second check needless.
  const callees = needs.callees.filter(({ key }) => unknown.has(key))
  const recipient = needs.recipient && FACTS.recipient(needs.recipient)
  const lacksRecipient = recipient !== undefined && unknown.has(recipient)
  const hasOnlyRecipient = lacksRecipient && callees.every((callee) => callee === needs.recipient)
  const isSameRun = needsResultOnly && site.block === run.block
  const isResultEnough = hasOnlyRecipient && isSameRun

  if (callees.length > 0 && !isResultEnough) checks.push(...(yield* confirmCallees(callees, checking)))

  if (lacksRecipient) {
    const there = isSameRun ? run : yield* runAgain(run.prepared.request, site)
    const facts = isResultEnough ? [recipient, sameResultFact(run)] : [recipient]
    checks.push(there.kind === 'ran' ? confirmByCall(there, facts, checking) : undefined)
  }

  if (checks.includes(undefined)) return undefined
  return (checks as Confirmation[]).slice(0, CONFIRMED_MAX.checks)
}

/**
 * Runs a call at the site of its checks. If its fees, its value or its gas limit do not suit that block, the same
 * function is called without them.
 */
function* runAgain(request: PortableRequest, { block, context }: CheckSite): Steps<GuardOutcome> {
  let outcome = yield* runGuarded(request, block, context)
  if (outcome.kind === 'refused') {
    const { from, to, input } = request.call
    const call = { ...(from && { from }), ...(to && { to }), ...(input && { input }) }
    outcome = yield* runGuarded({ ...request, json: {}, call }, block, context)
  }

  if (outcome.kind === 'missing') context.pace('long')
  return outcome
}

/** Lists the facts that have a program of their own, which does not depend on the caller's input. */
function programsFor({ needs, prepared }: GuardedRun, block: GuardedBlock): [fact: string, Program][] {
  const programs: [string, Program][] = []
  if (needs.form !== undefined)
    programs.push([FACTS.form(needs.form), formProgram(needs.form, prepared, block)])

  if (needs.sender !== undefined) {
    const code = observe(['CALLER', 'ORIGIN EXTCODESIZE', 'ORIGIN BALANCE', ...exactGas(block)], block)
    programs.push([FACTS.sender(needs.sender), programOf(code, { from: needs.sender })])
  }

  // Native code at that address might take precedence over an override.
  for (const address of prepared.overridden.replaced) {
    const code = observe(['ADDRESS', 'CODESIZE', ...exactGas(block)], block)
    const program = { call: { to: address, data: '0xc0ffee00' }, overrides: { [address]: { code } } } as const
    programs.push([FACTS.replacedCode(address), program])
  }
  return programs
}

/** Builds the program that shows what code sees of a call in this form. */
function formProgram(form: CallForm, { call, feeCap }: GuardedRun['prepared'], block: GuardedBlock): Program {
  const code = observe(
    [
      ...(form.needsExactGas ? ['GAS'] : []),
      ...(feeCap === 0n ? ['GASPRICE', 'BASEFEE'] : []),
      ...(form.senderCreates ? ['0 0 0 CREATE'] : []),
      ...['CALLVALUE', 'BLOBBASEFEE', 'ADDRESS'],
    ],
    block,
  )

  // Use a sender that can pay, that is on no chain's list, and whose nonce differs from the example's.
  const from = equalBytes(call.from, block.origin) && !form.senderCreates ? undefined : EXAMPLE.sender
  const sender = { [from ?? toHex(block.origin)]: { balance: EXAMPLE.balance, nonce: '0x3' } } as const
  const limits = {
    default: undefined,
    low: quantityOf(PROBED_GAS),
    high: block.profile.gasCap,
    aboveCap: '0xffffffffffffffff',
  } as const
  const fields: ProgramCall = { ...form.fields, from, gas: limits[form.gas] }

  if (form.isCreation) return { call: { ...fields, data: code }, overrides: sender }
  const program = programOf(code, fields)
  return { ...program, overrides: { ...program.overrides, ...sender } }
}

/** Assembles code that returns the values of these expressions, as far as the profile confirms their opcodes. */
function observe(expressions: readonly string[], { profile }: GuardedBlock): Hex {
  const isConfirmed = (text: string) => !text.split(' ').some((name) => profile.unconfirmed.includes(name))
  const steps = expressions.filter(isConfirmed).map((text) => `${text} MSIZE MSTORE`)
  return assemble(`${steps.join(' ')} MSIZE 0 RETURN`)
}

function exactGas({ profile }: GuardedBlock): string[] {
  return profile.unconfirmed.includes('defaultGas') ? [] : ['GAS']
}

/**
 * Confirms callees by their status, output and gas. The driver calls each by itself, with the input that the run gave
 * it. One that halts there, where all code looks alike, is checked within the whole call instead.
 */
function* confirmCallees(
  unknown: readonly Callee[],
  checking: Checking,
): Steps<(Confirmation | undefined)[]> {
  const { run, site } = checking
  const callees = unknown.slice(0, CONFIRMED_MAX.callees).sort((a, b) => a.gasUsed - b.gasUsed)
  const keys = callees.map(({ key }) => key)

  const alone = yield* runDriver(driverFor(callees.map(itemOf)), site)
  if (keys.every((key) => alone.shown.has(key))) return [confirmByDriver(alone, keys, checking)]

  const program = wholeCallProgram(run, site)
  const whole = program && (yield* runDriver(program, site))
  if (whole === undefined) return [undefined]

  // A callee may also halt only in the call, as when that gives it too little gas.
  const inCall = keys.filter((key) => whole.shown.has(key))
  const rest = callees.filter(({ key }) => !whole.shown.has(key))
  if (inCall.length === 0) return [undefined]

  // Its one row cannot tell which of several callees differs, and the caller's overrides may be the cause too.
  const check = { ...confirmByDriver(whole, inCall, checking), sender: senderKey(run) }
  if (inCall.length > 1 || run.prepared.request.state.size > 0) check.failureKey = checking.failureKey
  return rest.length === 0 ? [check] : [check, ...(yield* confirmCallees(rest, checking))]
}

/** Builds the program in which the driver makes the caller's whole call, and measures its gas. */
function wholeCallProgram(run: GuardedRun, { context }: CheckSite): Program | undefined {
  const { call, overrides = {} } = programOfRun(run)
  if (call.to === undefined) return undefined

  const gas = Math.min(Number(run.gas), 2 * Number(run.outcome.gasSpent) + SPARE_GAS)
  const item = { to: call.to, gas, input: call.data?.slice(2) ?? '' }

  // Put the driver at the sender's address, so that the recipient sees the same caller, unless that has code of its own.
  const { from } = run.prepared.call
  const isFree = call.from !== undefined && overrides[call.from]?.code === undefined
  const driver =
    isFree && hasCode(from, context.view) === false
      ? driverAt(toHex(from), [item])
      : driverFor([item], { from: call.from })

  const accounts = { ...overrides }
  for (const [address, account] of Object.entries(driver.overrides ?? {}))
    accounts[address as Hex] = { ...accounts[address as Hex], ...account }
  return { call: { ...driver.call, value: call.value }, overrides: accounts }
}

interface DriverRun {
  readonly program: Program
  readonly outcome: CallOutcome
  readonly usage: Usage | undefined
  /** The system callees whose gas is part of the output. */
  readonly shown: ReadonlySet<string>
}

function* runDriver(program: Program, site: CheckSite): Steps<DriverRun> {
  const outcome = yield* runAt(program, site, site.block.guarded)
  const usage = outcome.kind === 'returned' ? outcome.usage : undefined
  const shown = usage?.systemCallees.filter(({ isHidden }) => !isHidden).map(({ key }) => key)
  return { program, outcome, usage, shown: new Set(shown) }
}

/** Builds the check of callees that the driver's run has shown. */
function confirmByDriver(driver: DriverRun, facts: string[], checking: Checking): Confirmation {
  const { confirmed, failureKey } = checking
  for (const key of facts) confirmed.add(key)

  // The driver measures gas, which depends on whether a system account is warm, and a callee may take another path here.
  const { inspectsSystem, systemCallees } = driver.usage as Usage
  const callees = systemCallees.filter((callee) => addressOf(callee) !== driver.program.call.to)
  const hasOtherCause = inspectsSystem || callees.some(({ key }) => !confirmed.has(key))

  const comparison = comparisonOf(driver.program, driver.outcome) as Comparison
  return { kind: 'confirmation', ...comparison, facts, isDriver: true, ...(hasOtherCause && { failureKey }) }
}

function* confirmationOf(
  program: Program,
  facts: string[],
  site: CheckSite,
): Steps<Confirmation | undefined> {
  const comparison = comparisonOf(program, yield* runAt(program, site, site.block.environment))
  return comparison && { kind: 'confirmation', ...comparison, facts, isDriver: false }
}

function confirmByCall(run: GuardedRun, facts: string[], { confirmed, failureKey }: Checking): Confirmation {
  const { callees, recipient } = run.needs
  const hasOtherCallee = callees.some((callee) => callee !== recipient && !confirmed.has(callee.key))
  const hasOtherCause = hasOtherCallee || run.prepared.request.state.size > 0

  return {
    kind: 'confirmation',
    ...(comparisonOf(programOfRun(run), run.outcome) as Comparison),
    facts,
    isDriver: false,
    sender: senderKey(run),
    ...(hasOtherCause && { failureKey }),
  }
}

function* runAt(
  program: Program,
  { block, context }: CheckSite,
  environment: GuardedBlock['environment'],
): Steps<CallOutcome> {
  const outcome = yield* runProgram(program, {
    ...context,
    environment,
    origin: block.origin,
    gas: block.gasCap,
  })

  // A check may read keys that the call does not. Move to a compute thread, because only there can it wait for them.
  if (outcome.kind === 'missing') context.pace('long')
  return outcome
}

/** Returns undefined unless the program has returned or reverted. */
function comparisonOf(program: Program, outcome: CallOutcome): Comparison | undefined {
  if (outcome.kind !== 'returned' && outcome.kind !== 'reverted') return undefined
  const { kind, output, gasSpent } = outcome
  return { ...program, output: toHex(output), isRevert: kind === 'reverted', gas: Number(gasSpent) }
}

/** Returns the call of a run as it goes to the node: without fees, and with a sender or a limit only if it needs one. */
function programOfRun({ prepared, block, gas }: GuardedRun): Program {
  const { from, ...call } = prepared.call
  const sender = equalBytes(from, block.origin) ? {} : { from }
  return programOfCall({ ...call, ...sender, ...(gas < block.gasCap && { gas }) }, prepared.request.state)
}

function calleesOf({ usage }: GuardedRun): Callee[] {
  return [...usage.systemCallees, ...decodeCallees(usage.encodedCallees)]
}

function itemOf(callee: Callee): Item {
  return { to: addressOf(callee), gas: 2 * callee.gasUsed + SPARE_GAS, input: toHex(callee.input).slice(2) }
}

/** Returns the items of the first callees, as far as the gas that they have used stays within `gasMax`. */
function itemsWithin(callees: readonly Callee[], gasMax: number): Item[] {
  let gas = 0
  return callees.filter(({ gasUsed }) => (gas += gasUsed) <= gasMax).map(itemOf)
}

function senderKey({ prepared, block }: GuardedRun): string | undefined {
  const { from } = prepared.call
  return equalBytes(from, block.origin) ? undefined : FACTS.sender(toHex(from))
}

function recipientKey({ prepared }: GuardedRun): string {
  const { to, input = new Uint8Array(0) } = prepared.call
  return to === undefined ? 'to none' : `to ${toHex(to)} ${toHex(input, 0, Math.min(4, input.length))}`
}

/** A caller can make any account differ with an override, so such a difference counts only for calls with overrides. */
function scopeKey(key: string, { prepared }: GuardedRun): string {
  return prepared.request.state.size > 0 ? `${key} overridden` : key
}

function byName([a]: [string, unknown], [b]: [string, unknown]): number {
  return a < b ? -1 : 1
}
