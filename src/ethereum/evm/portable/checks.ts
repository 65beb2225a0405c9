/**
 * Builds the checks that the node runs for portable calls (docs/internals/portable-calls.md).
 *
 * A *run* is an execution of a caller's call under the *guard*, which refuses what the block's profile has
 * not confirmed. A *fact* is something else that the run depends on and that the node must confirm: the
 * behaviour of a system account as a *callee* (any account that the run calls), as the recipient or as the
 * sender, the reads of a variant of native tokens, or the call's *form* (which optional fields it has, and what
 * kind of gas limit). A *confirmation* checks facts that are still unknown.
 *
 * Each check is a *program*, an `eth_call` that runs on Drover's EVM first to produce the expected output.
 * Many use the *driver*, a contract that calls a list of accounts and reports each one's result and gas
 * (probe.ts).
 */
import type { Comparison, Confirmation, Program, ProgramCall } from '#ethereum/chain/call-profile.ts'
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
import { tokenPrograms, type TokenPrograms } from './native-token-programs.ts'
import { variantOf } from './native-tokens.ts'
import { driverAt, driverFor, EXAMPLE, type Item, PROBED_GAS, programOf } from './probe.ts'
import { programOfCall, quantityOf, runProgram } from './program.ts'
import { hasCode, type PortableRequest } from './request.ts'

/**
 * The gas that the driver gives a callee on top of twice what it used in the run. It needs more there,
 * because no account or slot is warm.
 */
const SPARE_GAS = 200_000
/** The most callees in one confirmation, and the most confirmations for one call. Later calls confirm the rest. */
const CONFIRMED_MAX = { callees: 200, checks: 8 }

/** The block at which checks run. It must have a profile of its own, and not use that of an earlier block. */
export interface CheckSite {
  readonly block: GuardedBlock
  readonly context: GuardContext
}

/** The state that the checks of one run share. */
interface Checking {
  readonly run: GuardedRun
  readonly site: CheckSite
  /** The keys of the run's system callees that are confirmed, or will be by an earlier check. */
  readonly confirmed: Set<string>
  readonly failureKey: string
}

/** Builds the key of each kind of fact. A system callee's fact uses the callee's own key. */
const FACTS = {
  recipient: ({ key }: Callee, run: GuardedRun) => scopeKey(`to ${key}`, run),
  sender: (address: Hex) => `from ${address}`,
  replacedCode: (address: Hex) => `code ${address}`,
  tokens: (token: Hex, use: keyof TokenPrograms) => `tokens ${variantOf(token)?.prefix} ${use}`,
  form: ({ fields, gas, needsExactGas, isCreation, senderCreates }: CallForm) =>
    `form ${gas} ${needsExactGas} ${isCreation} ${senderCreates} ${JSON.stringify(Object.entries(fields).sort(byName))}`,
}

/** Lists the keys of the facts that a run depends on. */
export function factsOf(run: GuardedRun): string[] {
  const { needs, prepared } = run
  const facts: string[] = needs.callees.map(({ key }) => key)
  if (needs.recipient !== undefined) facts.push(FACTS.recipient(needs.recipient, run))
  if (needs.sender !== undefined) facts.push(FACTS.sender(needs.sender))
  if (needs.form !== undefined) facts.push(FACTS.form(needs.form))
  for (const address of prepared.overridden.replaced) facts.push(FACTS.replacedCode(address))
  if (needs.tokenReads.length > 0) facts.push(...tokenFactsOf(run).keys())
  return facts
}

/** Maps the facts about a run's native tokens to a token and a program that confirm each. One holds for a whole variant. */
function tokenFactsOf({
  needs,
  prepared,
}: GuardedRun): Map<string, { token: Hex; use: keyof TokenPrograms }> {
  const recipient = prepared.call.to && toHex(prepared.call.to)
  const facts: ReturnType<typeof tokenFactsOf> = new Map()
  for (const token of needs.tokenReads.map(addressOf)) {
    const uses = token === recipient ? (['asCallee', 'asRecipient'] as const) : (['asCallee'] as const)
    for (const use of uses) facts.set(FACTS.tokens(token, use), { token, use })
  }
  return facts
}

/**
 * Returns the key of the fact that the node returned the same result for exactly this call. With that fact,
 * the call may be served before its callees are confirmed, so that its first use costs the node one request,
 * as it would without Drover.
 */
export function sameResultFact(run: GuardedRun): string {
  const digest = keccak256(utf8(JSON.stringify([run.block.header.hash, programOfRun(run), factsOf(run)])))
  return `result ${toHex(digest, 0, 16)}`
}

/**
 * Builds the checks that confirm the facts that a run lacks. The node may run each check only if all earlier
 * ones have passed.
 *
 * @param unknown the keys of the facts that are not confirmed yet
 * @param options.needsResultOnly true if the caller gets only the run's output, so that an equal result is
 * enough
 * @param options.failureKey the key under which a failed check is recorded if the caller could have caused
 * the failure, so that it does not block the facts for other callers
 * @returns undefined if one of the facts cannot be confirmed by any check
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

  for (const [fact, { token, use }] of tokenFactsOf(run))
    if (unknown.has(fact)) checks.push(yield* confirmTokens(fact, { token, use }, site))

  const unknownCallees = needs.callees.filter(({ key }) => unknown.has(key))
  const recipientFact = needs.recipient && FACTS.recipient(needs.recipient, run)
  const isRecipientUnknown = recipientFact !== undefined && unknown.has(recipientFact)

  // The recipient is confirmed by repeating the call itself at the node. The run that we already have can be
  // that check if it is at the block of the checks, and the caller needs only its result.
  const canReuseRun = needsResultOnly && site.block === run.block
  // If no other callee is unknown, an equal result is then enough to serve this call (`sameResultFact`), so
  // the separate check of the callees is skipped.
  const isResultEnough =
    canReuseRun && isRecipientUnknown && unknownCallees.every((callee) => callee === needs.recipient)

  if (unknownCallees.length > 0 && !isResultEnough)
    checks.push(...(yield* confirmCallees(unknownCallees, checking)))

  if (isRecipientUnknown) {
    const runAtSite = canReuseRun ? run : yield* runAgain(run.prepared.request, site)
    const facts = isResultEnough ? [recipientFact, sameResultFact(run)] : [recipientFact]
    checks.push(runAtSite.kind === 'ran' ? confirmByCall(runAtSite, facts, checking) : undefined)
  }

  if (checks.includes(undefined)) return undefined
  return (checks as Confirmation[]).slice(0, CONFIRMED_MAX.checks)
}

/**
 * Runs a call again at the block of its checks. If the guard refuses it there, retries with only its sender,
 * recipient and input, because its fees, value or gas limit may not suit that block.
 */
function* runAgain(request: PortableRequest, { block, context }: CheckSite): Steps<GuardOutcome> {
  let outcome = yield* runGuarded(request, block, context)
  if (outcome.kind === 'refused') {
    const { from, to, input } = request.call
    const call = { ...(from && { from }), ...(to && { to }), ...(input && { input }) }
    outcome = yield* runGuarded({ ...request, json: {}, call }, block, context)
  }

  // Move to a compute thread if state is missing, because only there can a run wait for it.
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

  // Check that the node really runs the override of a system account's code, because native code at that
  // address might take precedence.
  for (const address of prepared.overridden.replaced) {
    const code = observe(['ADDRESS', 'CODESIZE', ...exactGas(block)], block)
    const program = { call: { to: address, data: '0xc0ffee00' }, overrides: { [address]: { code } } } as const
    programs.push([FACTS.replacedCode(address), program])
  }
  return programs
}

/** Builds the program that returns the values that code can observe in a call of this form. */
function formProgram(form: CallForm, { call, feeCap }: GuardedRun['prepared'], block: GuardedBlock): Program {
  const expressions: string[] = []
  if (form.needsExactGas) expressions.push('GAS')
  if (feeCap === 0n) expressions.push('GASPRICE', 'BASEFEE')
  if (form.senderCreates) expressions.push('0 0 0 CREATE')
  expressions.push('CALLVALUE', 'BLOBBASEFEE', 'ADDRESS')
  const code = observe(expressions, block)

  // Use a funded sender whose nonce differs from the one in the call's fields (`EXAMPLE.nonce`), to show
  // whether the node checks nonces. Keep the default sender (`origin`) if the call does, and otherwise use an
  // example address, which is on no chain's allowlist.
  const from = equalBytes(call.from, block.origin) && !form.senderCreates ? undefined : EXAMPLE.sender
  const sender = { [from ?? toHex(block.origin)]: { balance: EXAMPLE.balance, nonce: '0x3' } } as const
  // Pick a gas limit of the same kind as the call's.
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

/**
 * Assembles code that returns the values of these expressions. Skips those that use an opcode which the
 * profile has not confirmed.
 */
function observe(expressions: readonly string[], { profile }: GuardedBlock): Hex {
  const isConfirmed = (text: string) => !text.split(' ').some((name) => profile.unconfirmed.includes(name))
  const steps = expressions.filter(isConfirmed).map((text) => `${text} MSIZE MSTORE`)
  return assemble(`${steps.join(' ')} MSIZE 0 RETURN`)
}

/** Returns the expression `GAS` if the profile confirms the gas that a call starts with, and otherwise none. */
function exactGas({ profile }: GuardedBlock): string[] {
  return profile.unconfirmed.includes('defaultGas') ? [] : ['GAS']
}

/**
 * Builds the checks that confirm callees by their status, output and gas. The driver calls each callee
 * separately, with the input that it had in the run. A callee that halts when called like this is checked
 * within the whole call instead, because a halt looks the same whatever code caused it. An undefined entry
 * means that a callee cannot be confirmed.
 */
function* confirmCallees(
  unknown: readonly Callee[],
  checking: Checking,
): Steps<(Confirmation | undefined)[]> {
  const { run, site } = checking
  const callees = unknown.slice(0, CONFIRMED_MAX.callees).sort((a, b) => a.gasUsed - b.gasUsed)
  const keys = callees.map(({ key }) => key)

  // First try each callee separately. That suffices if the output shows the gas of all of them.
  const separateRun = yield* runDriver(driverFor(callees.map(itemOf)), site)
  if (keys.every((key) => separateRun.shown.has(key))) return [confirmByDriver(separateRun, keys, checking)]

  // One of them has halted, so let the driver make the caller's whole call instead.
  const program = wholeCallProgram(run, site)
  const wholeRun = program && (yield* runDriver(program, site))
  if (wholeRun === undefined) return [undefined]

  const measuredKeys = keys.filter((key) => wholeRun.shown.has(key))
  const unmeasured = callees.filter(({ key }) => !wholeRun.shown.has(key))
  if (measuredKeys.length === 0) return [undefined]

  // A difference may not identify the culprit: the whole call has a single result for all of its callees, and
  // the caller's overrides may also cause one.
  const check = { ...confirmByDriver(wholeRun, measuredKeys, checking), sender: senderKey(run) }
  if (measuredKeys.length > 1 || run.prepared.request.state.size > 0) check.hasOtherCause = true
  if (unmeasured.length === 0) return [check]

  // The remaining callees have halted within the whole call, for example because it gives them too little gas.
  // They may not halt when they are called separately, so try them in a further round.
  return [check, ...(yield* confirmCallees(unmeasured, checking))]
}

/**
 * Builds the program in which the driver makes the caller's whole call, and measures its gas. Returns
 * undefined for a contract creation.
 */
function wholeCallProgram(run: GuardedRun, { context }: CheckSite): Program | undefined {
  const { call, overrides = {} } = programOfRun(run)
  if (call.to === undefined) return undefined

  const gas = Math.min(Number(run.gas), 2 * Number(run.outcome.gasSpent) + SPARE_GAS)
  const item = { to: call.to, gas, input: call.data?.slice(2) ?? '' }

  // Put the driver at the sender's address, so that the recipient sees the same `CALLER`. That is impossible
  // if the sender has code of its own.
  const { from } = run.prepared.call
  const hasPlainSender = call.from !== undefined && overrides[call.from]?.code === undefined
  const driver =
    hasPlainSender && hasCode(from, context.view) === false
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
  /**
   * The keys of the system callees whose gas is part of the output. A callee is not among them if it or a
   * call that encloses it has halted, or if it is overridden, which may turn off native code at the node.
   */
  readonly shown: ReadonlySet<string>
}

/** Runs a driver's program under the guard, and finds the system callees whose gas its output shows. */
function* runDriver(program: Program, site: CheckSite): Steps<DriverRun> {
  const outcome = yield* runAt(program, site, site.block.guarded)
  const usage = outcome.kind === 'returned' ? outcome.usage : undefined
  const isShown = (callee: Callee) => !callee.isHidden && program.overrides?.[addressOf(callee)] === undefined
  const shown = usage?.systemCallees.filter(isShown).map(({ key }) => key)
  return { program, outcome, usage, shown: new Set(shown) }
}

/** Builds the check for callees whose results are part of the driver's output. */
function confirmByDriver(driver: DriverRun, facts: string[], checking: Checking): Confirmation {
  const { confirmed, failureKey } = checking
  for (const key of facts) confirmed.add(key)

  // Find out whether a failure could have a cause other than these facts. One is an access to a system
  // account without a call (`inspectsSystem`), because the measured gas depends on whether that account is
  // warm. Another is a call to an ordinary or unconfirmed account, which the caller may have chosen.
  const usage = driver.usage as Usage
  const callees = calleesOf({ usage }).filter((callee) => addressOf(callee) !== driver.program.call.to)
  const hasOtherCause = usage.inspectsSystem || callees.some(({ key }) => !confirmed.has(key))

  const comparison = comparisonOf(driver.program, driver.outcome) as Comparison
  return { kind: 'confirmation', ...comparison, facts, isDriver: true, failureKey, hasOtherCause }
}

/** Builds the check that confirms `facts` by a program. Returns undefined unless the program returns or reverts. */
function* confirmationOf(
  program: Program,
  facts: string[],
  site: CheckSite,
): Steps<Confirmation | undefined> {
  const comparison = comparisonOf(program, yield* runAt(program, site, site.block.environment))
  return comparison && { kind: 'confirmation', ...comparison, facts, isDriver: false }
}

/**
 * Builds the check of a fact about native tokens. It runs under the guard, and so returns undefined if the token does
 * not exist at the block of the checks.
 */
function* confirmTokens(
  fact: string,
  { token, use }: { readonly token: Hex; readonly use: keyof TokenPrograms },
  site: CheckSite,
): Steps<Confirmation | undefined> {
  const program = tokenPrograms(token)[use]
  const comparison = comparisonOf(program, yield* runAt(program, site, site.block.guarded))
  return comparison && { kind: 'confirmation', ...comparison, facts: [fact], isDriver: use === 'asCallee' }
}

/** Builds the check that confirms `facts` by repeating the call itself. */
function confirmByCall(run: GuardedRun, facts: string[], { confirmed, failureKey }: Checking): Confirmation {
  const { recipient } = run.needs
  const hasOtherCallee = calleesOf(run).some((callee) => callee !== recipient && !confirmed.has(callee.key))
  const hasOtherCause = hasOtherCallee || run.prepared.request.state.size > 0

  return {
    kind: 'confirmation',
    ...(comparisonOf(programOfRun(run), run.outcome) as Comparison),
    facts,
    isDriver: false,
    sender: senderKey(run),
    failureKey,
    hasOtherCause,
  }
}

/** Runs a program on Drover's EVM at the block of the checks, with the default sender and the node's gas cap. */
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

/**
 * Pairs a program with the result that the node must match. Returns undefined unless the program has returned
 * or reverted.
 */
export function comparisonOf(program: Program, outcome: CallOutcome): Comparison | undefined {
  if (outcome.kind !== 'returned' && outcome.kind !== 'reverted') return undefined
  const { kind, output, gasSpent } = outcome
  return { ...program, output: toHex(output), isRevert: kind === 'reverted', gas: Number(gasSpent) }
}

/** Returns the call of a run as it goes to the node: without fees, and with a sender or a limit only if it needs one. */
export function programOfRun({ prepared, block, gas }: GuardedRun): Program {
  const { from, ...call } = prepared.call
  const sender = equalBytes(from, block.origin) ? {} : { from }
  return programOfCall({ ...call, ...sender, ...(gas < block.gasCap && { gas }) }, prepared.request.state)
}

/** Lists all calls of a run. */
export function calleesOf({ usage }: Pick<GuardedRun, 'usage'>): Callee[] {
  return [...usage.systemCallees, ...decodeCallees(usage.encodedCallees)]
}

/** Returns the item with which the driver repeats a call. */
export function itemOf(callee: Callee): Item {
  return { to: addressOf(callee), gas: 2 * callee.gasUsed + SPARE_GAS, input: toHex(callee.input).slice(2) }
}

/** Returns the key of the sender's fact, or undefined for the default sender. */
export function senderKey({ prepared, block }: GuardedRun): string | undefined {
  const { from } = prepared.call
  return equalBytes(from, block.origin) ? undefined : FACTS.sender(toHex(from))
}

/**
 * Marks a key if the call has state overrides. A caller can make any account differ or agree with an
 * override, so the outcome must count only for calls with overrides.
 */
function scopeKey(key: string, { prepared }: GuardedRun): string {
  return prepared.request.state.size > 0 ? `${key} overridden` : key
}

function byName([a]: [string, unknown], [b]: [string, unknown]): number {
  return a < b ? -1 : 1
}
