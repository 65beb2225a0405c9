/**
 * Decides whether the fields and the state overrides of a call can be portable, and prepares the call to run.
 * It will run under the *guard* (guard.ts), which refuses a run that depends on anything the node has not
 * confirmed. A call always runs without its fees, so the guard also refuses a run that could have noticed
 * them.
 */
import type { AccountOverride, CallInput, StateOverrides } from '#ethereum/chain/call-input.ts'
import { ACCOUNT_BYTES, EMPTY_CODE_HASH, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { bigintFrom, equalBytes, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { overrideState } from '#ethereum/evm/call/overrides.ts'
import { checkCallArgs } from '#ethereum/evm/message.ts'
import type { MissingOutcome } from '#ethereum/evm/pre-check.ts'
import type { GuardedBlock } from './guarded-block.ts'
import { MARKER_HASH, variantOf } from './native-tokens.ts'
import { isPatterned, PLACEHOLDERS } from './patterned-address.ts'
import { EXAMPLE } from './probe.ts'

/** A call as the caller has written it, and as it was decoded. The node may know fields that the decoder ignores. */
export interface PortableRequest {
  readonly json: object
  readonly call: CallInput & { readonly data?: Uint8Array }
  readonly overridesJson?: unknown
  readonly state: StateOverrides
}

export interface PreparedCall {
  readonly request: PortableRequest
  /** The call without its fees and its nonce, and with its sender. */
  readonly call: CallInput & { readonly from: Uint8Array }
  /** The most wei that the call would pay for one unit of gas. */
  readonly feeCap: bigint
  /**
   * The call's fields other than the sender, the recipient, the input and the gas, each mapped to its value
   * from `EXAMPLES`.
   */
  readonly fields: Readonly<Record<string, unknown>>
  readonly overridden: OverriddenState
}

interface OverriddenState {
  readonly view: StateView
  /**
   * The overridden accounts that were not system accounts before. An override can make one look like a system
   * account.
   */
  readonly ordinary: ReadonlySet<string>
  /** The system accounts whose code is replaced. */
  readonly replaced: readonly Hex[]
  /** An estimate of the overrides' size. */
  readonly bytes: number
}

const PLAIN_FIELDS: ReadonlySet<string> = new Set(['from', 'to', 'data', 'input', 'gas'])
const OVERRIDE_FIELDS: ReadonlySet<string> = new Set(['balance', 'nonce', 'code', 'state', 'stateDiff'])
/** The size that each overridden account or slot adds to `OverriddenState.bytes`. */
const OVERRIDE_BYTES = 128
/** The first byte of a delegation (EIP-7702). */
const DELEGATION = 0xef
const NONE: ReadonlySet<string> = new Set()

/**
 * Maps each optional field of a call to an example value. To confirm that the node treats the field as geth
 * does, Drover sends it a test call with that value, so one test covers all amounts and nonces. A function
 * returns undefined if the call's own value is not portable.
 */
const EXAMPLES: Readonly<Record<string, (call: CallInput, given: unknown) => unknown>> = {
  value: ({ value }) => (value ? EXAMPLE.value : '0x0'),
  gasPrice: ({ gasPrice }) => (gasPrice ? EXAMPLE.feeCap : '0x0'),
  maxFeePerGas: ({ maxFeePerGas }) => (maxFeePerGas ? EXAMPLE.feeCap : '0x0'),
  maxPriorityFeePerGas: ({ maxPriorityFeePerGas }) => (maxPriorityFeePerGas ? EXAMPLE.tip : '0x0'),
  nonce: () => EXAMPLE.nonce,
  accessList: ({ accessList }) => (accessList?.length ? EXAMPLE.accessList : []),
  chainId: ({ chainId }) => (chainId === undefined ? undefined : `0x${chainId.toString(16)}`),
  type: (_call, given) => (typeof given === 'string' && /^0x[0-2]$/.test(given) ? given : undefined),
}

/** Prepares a call. Returns undefined if only the node can serve it, whatever its code does. */
export function prepareCall(
  request: PortableRequest,
  block: GuardedBlock,
  view: StateView,
): PreparedCall | MissingOutcome | undefined {
  const { from = block.origin, to, input, data, value = 0n, accessList } = request.call
  if (data !== undefined && input !== undefined && !equalBytes(data, input)) return undefined

  const { refusedAccounts } = block.profile
  if (refusedAccounts?.includes(toHex(from)) || (to && refusedAccounts?.includes(toHex(to)))) return undefined

  const fields = fieldsOf(request)
  const feeCap = validFeeCap(request.call, block)
  if (fields === undefined || feeCap === undefined) return undefined

  const overridden = applyOverrides(request, block, view)
  if (overridden === undefined || 'kind' in overridden) return overridden

  const call: { -readonly [Field in keyof PreparedCall['call']]: PreparedCall['call'][Field] } = {
    from,
    value,
  }
  if (to !== undefined) call.to = to
  if (input !== undefined) call.input = input
  if (accessList !== undefined) call.accessList = accessList
  return { request, call, feeCap, fields, overridden }
}

/** Returns whether an account has code, or the key that is missing. */
export function hasCode(address: Uint8Array, view: StateView): boolean | MissingOutcome {
  const account = readAccount(address, view)
  return 'kind' in account ? account : account.hasCode
}

/** Returns whether an account has the bytecode of a native token, or the key that is missing. */
export function hasMarker(address: Hex, view: StateView): boolean | MissingOutcome {
  const account = readAccount(fromHex(address), view)
  return 'kind' in account ? account : account.codeHash === MARKER_HASH
}

/** Returns the example values of the call's optional fields, or undefined if a field is not portable. */
function fieldsOf({ json, call }: PortableRequest): PreparedCall['fields'] | undefined {
  const fields: Record<string, unknown> = {}
  for (const name of Object.keys(json)) {
    const given = (json as Record<string, unknown>)[name]
    if (given === null || PLAIN_FIELDS.has(name)) continue

    const example = Object.hasOwn(EXAMPLES, name) ? EXAMPLES[name]?.(call, given) : undefined
    if (example === undefined) return undefined
    fields[name] = example
  }
  return fields
}

/** Returns the call's fee cap in wei, or undefined if the node would reject its fees or its chain id. */
function validFeeCap(call: CallInput, { environment, header }: GuardedBlock): bigint | undefined {
  if (checkCallArgs(call, environment) !== undefined) return undefined

  const { gasPrice, maxFeePerGas, maxPriorityFeePerGas: tip = 0n } = call
  const feeCap = gasPrice ?? maxFeePerGas ?? 0n
  const coversBaseFee = feeCap === 0n || feeCap >= (header.baseFeePerGas ?? 0n)
  return coversBaseFee && tip <= feeCap ? feeCap : undefined
}

/**
 * Applies the state overrides and classifies their accounts. Returns undefined if they are not portable.
 *
 * An ordinary account may have any override, except a delegation if the node has not confirmed how it treats
 * those. A system account may have one only if it has code or is one of the `PLACEHOLDERS`, because it may
 * otherwise be a precompile, and only if the override neither sets its nonce nor removes its code. A native token
 * may only have single slots overridden, as in its confirmation, because other overrides may turn its native code off.
 */
function applyOverrides(
  { state, overridesJson }: PortableRequest,
  { profile }: GuardedBlock,
  view: StateView,
): OverriddenState | MissingOutcome | undefined {
  if (state.size === 0) return { view, ordinary: NONE, replaced: [], bytes: 0 }
  if (!hasKnownFields(overridesJson)) return undefined

  // Classify each account as it was before, so that no override makes a system account look ordinary.
  const ordinary = new Set<string>()
  const replaced: Hex[] = []
  let bytes = 0
  for (const [address, override] of state) {
    const { code, state: slots, stateDiff } = override
    if (code?.[0] === DELEGATION && profile.unconfirmed.includes('delegation')) return undefined
    if (variantOf(address) !== undefined && !overridesOnlySlots(override)) return undefined
    bytes += (code?.length ?? 0) + OVERRIDE_BYTES * (1 + (slots?.size ?? 0) + (stateDiff?.size ?? 0))

    const account = readAccount(fromHex(address), view)
    if ('kind' in account) return account

    const mayBePrecompile = !account.hasCode && !PLACEHOLDERS.has(address)
    if (!isSystemAccount(address, account)) ordinary.add(address)
    else if (mayBePrecompile || hidesSystemAccount(override)) return undefined
    else if (code !== undefined) replaced.push(address)
  }

  const overridden = overrideState(view, state, undefined)
  if ('kind' in overridden) return overridden.kind === 'missing' ? overridden : undefined
  return { view: overridden.view, ordinary, replaced, bytes }
}

/**
 * Reports whether the overrides have only portable fields. That excludes moved precompiles, on which nodes
 * disagree, and any field that only the node may know.
 */
function hasKnownFields(overrides: unknown): boolean {
  if (typeof overrides !== 'object' || overrides === null) return false
  return Object.values(overrides).every((account: object | null) =>
    Object.entries(account ?? {}).every(([name, value]) => value === null || OVERRIDE_FIELDS.has(name)),
  )
}

/** Returns true if the guard might no longer recognise a system account with this override. */
function hidesSystemAccount({ nonce, code }: AccountOverride): boolean {
  return nonce !== undefined || code?.length === 0
}

function overridesOnlySlots({ nonce, balance, code, state }: AccountOverride): boolean {
  return [nonce, balance, code, state].every((field) => field === undefined)
}

interface Account {
  readonly nonce: bigint
  readonly codeHash: Hex
  readonly hasCode: boolean
}

function readAccount(address: Uint8Array, view: StateView): Account | MissingOutcome {
  const record = new Uint8Array(ACCOUNT_BYTES)
  const lookup = view.account(address, record)
  if (lookup === Lookup.missing)
    return { kind: 'missing', keys: [{ kind: 'account', address: toHex(address) }] }
  if (lookup === Lookup.absent) return { nonce: 0n, codeHash: EMPTY_CODE_HASH, hasCode: false }

  const codeHash = toHex(record, 40)
  return { nonce: bigintFrom(record.subarray(0, 8)), codeHash, hasCode: codeHash !== EMPTY_CODE_HASH }
}

/**
 * Reports whether an account is a system account: its address has four equal bytes in a row, or it has code
 * and nonce 0. This mirrors `kind_of` in crates/evm/src/guard.rs, which sees only the state after the
 * overrides.
 */
function isSystemAccount(address: Hex, account: Account): boolean {
  return isPatterned(fromHex(address)) || (account.hasCode && account.nonce === 0n)
}
