/**
 * Runs a call under a block's profile, and decides whether its result may be served once the node has confirmed its
 * facts. The conditions are those of docs/internals/portable-calls.md; the EVM checks most of them (crates/evm/src/guard.rs).
 */
import type { CallInput } from '#ethereum/chain/call-input.ts'
import type { CallCheck, CallProfile } from '#ethereum/chain/call-profile.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { equalBytes, type Hex, toHex } from '#base/lib/bytes.ts'
import type { Steps } from '#base/lib/steps.ts'
import { callEvm } from '#ethereum/revm/evm.ts'
import type { Usage } from '#ethereum/revm/evm-values.ts'
import { type CallOutcome, runMessage } from '#ethereum/evm/call/call.ts'
import { messageFrom } from '#ethereum/evm/message.ts'
import { type MissingOutcome, preCheck } from '#ethereum/evm/pre-check.ts'
import { assemble, OPCODES } from './assemble.ts'
import { blockProbe, driverFor, PROBED_GAS, type Program, programOf, rowsOf } from './probe.ts'
import { environmentOf, originOf, type ProgramContext, runProgram } from './profile.ts'

/** The forward reason for each condition, by the EVM's name for it. */
const REFUSALS = {
  opcode: { reason: 'call_opcode' },
  halt: { reason: 'call_halt' },
  value: { reason: 'call_value' },
  size: { reason: 'call_size' },
  no_code: { reason: 'call_no_code' },
  gas: { reason: 'call_gas' },
  request: { reason: 'call_request' },
} as const
type Refusal = (typeof REFUSALS)[keyof typeof REFUSALS]

/** The fields that libraries add, and the values with which they may change nothing. A fact confirms that. */
const NEUTRAL_FIELDS: ReadonlyMap<string, RegExp> = new Map([
  ...['value', 'gasPrice', 'maxFeePerGas', 'maxPriorityFeePerGas'].map((name) => [name, /^"0x0"$/] as const),
  ['accessList', /^\[\]$/],
  ['chainId', /^"0x[\da-f]+"$/], // a wrong one is rejected here too
  ['type', /^"0x[0-2]"$/],
])
/** No fork asks for more gas than this for a transaction and its input, whether or not the code uses it (EIP-7976). */
const FLOOR_GAS = { base: 21_000n, perByte: 64n }
/** A larger call could never be sampled within the node's budget. `bytes` covers its input and output. */
const SERVED_MAX = { gas: 100_000_000n, bytes: 2 * 1024 * 1024 }
/** Bounds of one check of callees. Later calls confirm the rest. */
const CALLEES_MAX = { count: 200, gas: 20_000_000, inputBytes: 128 * 1024 }

/** A profile, prepared for runs. */
export interface GuardedBlock extends Pick<ProgramContext, 'environment' | 'origin'> {
  readonly profile: CallProfile
  readonly guarded: ProgramContext['environment']
  readonly gasCap: bigint
}

/** Prepares the profile of the block with this header. */
export function guardBlock(
  profile: CallProfile,
  header: Pick<Header, 'number' | 'parentHash'>,
): GuardedBlock {
  const { NUMBER, BLOCKHASH } = profile.environment
  const hasOwnHashes = Number(NUMBER) === header.number && BigInt(BLOCKHASH) === BigInt(header.parentHash)
  const confirmedOpcodes = new Uint8Array(32)
  for (const name of blockProbe().items.flatMap((item) => item.name?.split(' ') ?? [])) {
    const opcode = OPCODES.get(name)
    if (opcode === undefined || profile.unconfirmed.includes(name) || (name === 'BLOCKHASH' && !hasOwnHashes))
      continue
    confirmedOpcodes[opcode >> 3] = (confirmedOpcodes[opcode >> 3] as number) | (1 << (opcode & 7))
  }
  const environment = environmentOf(profile)
  const guarded = { ...environment, confirmedOpcodes }
  return { profile, environment, guarded, origin: originOf(profile), gasCap: BigInt(profile.gasCap) }
}

export interface GuardedRun {
  readonly kind: 'ran'
  readonly outcome: Extract<CallOutcome, { kind: 'returned' | 'reverted' }>
  readonly callees: Usage['callees']
  /** The facts about the recipient and the sender. Each callee's key is one too. */
  readonly entry: readonly string[]
  /** The fact about `fields`, if there are any. */
  readonly fieldsFact: string | undefined
  readonly fields: Readonly<Record<string, unknown>>
  readonly call: CallInput
  readonly gas: bigint
  readonly hasExactGas: boolean
}

/** The state and the limits of a run. `gasMax` is the endpoint's gas cap, if it is lower than the node's. */
export type GuardContext = Pick<ProgramContext, 'view' | 'pace' | 'isSliceOver'> & {
  readonly gasMax?: bigint | undefined
}

/**
 * Runs a call, or names the condition that it fails.
 *
 * @param json the call object as the caller has written it, because the node may know fields that `call` lacks
 * @throws Fault wasm/trap, and anything that `view` or `pace` throws
 */
export function* runGuarded(
  { json, call }: { readonly json: object; readonly call: CallInput & { readonly data?: Uint8Array } },
  block: GuardedBlock,
  context: GuardContext,
): Steps<GuardedRun | MissingOutcome | Refusal> {
  const { profile, guarded, gasCap, origin } = block
  const { from = origin, to, input, data } = call
  const fields = neutralFields(json)
  if (fields === undefined || (data && input && !equalBytes(data, input))) return REFUSALS.request
  const cap = context.gasMax !== undefined && context.gasMax < gasCap ? context.gasMax : gasCap
  const gas = call.gas !== undefined && call.gas < cap ? call.gas : cap
  const hasExactGas =
    to !== undefined && !profile.unconfirmed.includes(gas < gasCap ? 'givenGas' : 'defaultGas')
  if ((gas < cap && !hasExactGas) || gas < FLOOR_GAS.base + FLOOR_GAS.perByte * BigInt(input?.length ?? 0))
    return REFUSALS.gas
  // A node may reject a high limit where geth lowers it.
  if (call.gas !== undefined && call.gas > PROBED_GAS)
    fields['gas'] = call.gas > gasCap ? '0xffffffffffffffff' : 'cap'
  const message = messageFrom(call.from ? call : { ...call, from }, guarded, gas)
  if ('kind' in message || preCheck(message, guarded, context.view) !== undefined) return REFUSALS.request
  const outcome = yield* runMessage(callEvm(), message, guarded, context)
  if (outcome.kind === 'missing') return outcome
  if (outcome.kind === 'rejected')
    return REFUSALS[outcome.reason as keyof typeof REFUSALS] ?? REFUSALS.request
  if (outcome.kind === 'halted' || outcome.usage === undefined) return REFUSALS.halt
  if (outcome.gasSpent > SERVED_MAX.gas || message.data.length + outcome.output.length > SERVED_MAX.bytes)
    return REFUSALS.size
  const { creates, readsGas, callees } = outcome.usage
  const hasSender = !equalBytes(from, origin)
  if (creates && hasSender) return REFUSALS.value
  // On Arbitrum, the price of the input on L1 is taken from the gas.
  if (!hasExactGas && (readsGas || 4n * outcome.gasSpent > gas)) return REFUSALS.gas
  const recipient =
    to === undefined
      ? 'to none'
      : `to ${toHex(to)} ${toHex(message.data, 0, Math.min(4, message.data.length))}`
  const entry = hasSender ? [recipient, `from ${toHex(from)}`] : [recipient]
  const names = Object.keys(fields).sort()
  const fieldsFact = names.length > 0 ? `fields ${hasExactGas} ${JSON.stringify(fields, names)}` : undefined
  return { kind: 'ran', outcome, callees, entry, fieldsFact, fields, call, gas, hasExactGas }
}

/** Returns the fields of a call beyond its sender, recipient, input and gas, or undefined if one may have an effect. */
function neutralFields(json: object): Record<string, unknown> | undefined {
  const fields: Record<string, unknown> = {}
  for (const name of Object.keys(json)) {
    const value = (json as Record<string, unknown>)[name]
    if (
      name === 'to' ||
      name === 'data' ||
      name === 'input' ||
      name === 'from' ||
      name === 'gas' ||
      value === null
    )
      continue
    if (NEUTRAL_FIELDS.get(name)?.test(JSON.stringify(value)) !== true) return undefined
    fields[name] = value
  }
  return fields
}

/** Lists the facts that a run depends on. */
export function factsOf({ entry, callees, fieldsFact }: GuardedRun): string[] {
  const facts = [...entry]
  for (const { key } of callees) facts.push(key)
  if (fieldsFact !== undefined) facts.push(fieldsFact)
  return facts
}

/** Builds the check that repeats a served call at the node. */
export function sampleOf(run: GuardedRun, block: GuardedBlock): CallCheck {
  // It does not refute the fields, because nearly all calls of a library depend on them.
  const [facts, callees] = [run.entry, run.callees.map(({ key }) => key)]
  return { kind: 'sample', call: requestOf(run, block), ...expectationOf(run.outcome), facts, callees }
}

/**
 * Builds the checks that confirm the facts that a run lacks. A check may be made only if all before it were confirmed,
 * so that an equal response is no coincidence.
 */
export function* checksFor(
  run: GuardedRun,
  unknown: ReadonlySet<string>,
  { block, context }: { readonly block: GuardedBlock; readonly context: GuardContext },
): Steps<CallCheck[]> {
  const { gasCap, profile } = block
  const checks: CallCheck[] = []
  function* runHere(program: Program): Steps<CallOutcome> {
    const outcome = yield* runProgram(program, { ...block, ...context, gas: gasCap })
    // A check may read keys that the call does not. Only where long work runs can it wait for them.
    if (outcome.kind === 'missing') context.pace('long')
    return outcome
  }
  if (run.fieldsFact !== undefined && unknown.has(run.fieldsFact)) {
    const opcodes = ['CALLVALUE', 'GASPRICE', 'BASEFEE', 'BLOBBASEFEE', ...(run.hasExactGas ? ['GAS'] : [])]
    const reads = opcodes.flatMap((name) =>
      profile.unconfirmed.includes(name) ? [] : `${name} MSIZE MSTORE`,
    )
    const fields = { ...run.fields, ...(run.fields['gas'] === 'cap' && { gas: profile.gasCap }) }
    const program = programOf(assemble(`${reads.join(' ')} MSIZE 0 RETURN`), fields)
    const outcome = yield* runHere(program)
    if (outcome.kind !== 'returned') return checks
    checks.push({
      kind: 'call',
      ...program,
      ...expectationOf(outcome),
      facts: [run.fieldsFact],
    })
  }
  const callees = run.callees.filter(({ key }) => unknown.has(key))
  if (callees.length > 0) {
    const items = itemsFor(callees, Math.min(CALLEES_MAX.gas, Number(gasCap / 2n)))
    const program = driverFor(items)
    const outcome = yield* runHere(program)
    if (outcome.kind !== 'returned') return checks
    const expected = expectationOf(outcome)
    // A failure that uses all its gas looks the same, whatever has caused it.
    const facts = rowsOf(expected.output).map(({ gasUsed }, i) =>
      gasUsed < Number(items[i]?.gas) ? String(callees[i]?.key) : '',
    )
    const gas = items.reduce((sum, item) => sum + item.gas, 0)
    checks.push({ kind: 'callees', ...program, ...expected, gas, facts })
    if (items.length < callees.length) return checks
  }
  const facts = run.entry.filter((fact) => unknown.has(fact))
  if (facts.length > 0)
    checks.push({ kind: 'call', call: requestOf(run, block), ...expectationOf(run.outcome), facts })
  return checks
}

/** Returns the driver's items for the first callees, as many as fit into one check. */
function itemsFor(callees: Usage['callees'], gasMax: number) {
  let [gas, inputBytes] = [0, 0]
  return callees.slice(0, CALLEES_MAX.count).flatMap(({ key, gasUsed, input }) => {
    // In the driver it has another caller, and nothing is warm.
    const limit = Math.min(2 * gasUsed + 200_000, gasMax)
    gas += limit
    inputBytes += input.length
    const isWithin = gas <= gasMax && inputBytes <= CALLEES_MAX.inputBytes
    return isWithin ? { to: key.slice(0, 42) as Hex, gas: limit, input: toHex(input).slice(2) } : []
  })
}

function requestOf(
  { call: { from, to, input }, fields, gas }: GuardedRun,
  { gasCap }: GuardedBlock,
): CallCheck['call'] {
  const limit = gas < gasCap ? `0x${gas.toString(16)}` : undefined
  return {
    ...fields,
    from: from && toHex(from),
    to: to && toHex(to),
    data: input && toHex(input),
    gas: limit,
  }
}

function expectationOf({ kind, output, gasSpent }: GuardedRun['outcome']) {
  return { output: toHex(output), isRevert: kind === 'reverted', gas: Number(gasSpent) }
}
