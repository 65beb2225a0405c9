/**
 * Runs a *program* on Drover's EVM, and converts a caller's call into one. A program is an `eth_call` in JSON
 * that the node runs too, so that the two results can be compared for portable calls.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { AccountOverride, CallInput, StateOverrides } from '#ethereum/chain/call-input.ts'
import type { Program, ProgramAccount, ProgramCall } from '#ethereum/chain/call-profile.ts'
import { Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import type { Pace } from '#base/lib/pace.ts'
import type { Steps } from '#base/lib/steps.ts'
import { callEvm } from '#ethereum/revm/evm.ts'
import type { EvmEnvironment } from '#ethereum/revm/evm-values.ts'
import { type CallOutcome, runMessage } from '#ethereum/evm/call/call.ts'
import { overrideState } from '#ethereum/evm/call/overrides.ts'
import { messageFrom } from '#ethereum/evm/message.ts'
import { isSpare } from './probe.ts'

/** The state and environment in which a program runs. `gas` is the cap, and `origin` the default sender. */
export interface ProgramContext {
  readonly view: StateView
  readonly environment: EvmEnvironment
  readonly gas: bigint
  readonly origin: Uint8Array
  readonly pace: Pace
  readonly isSliceOver?: (() => boolean) | undefined
}

/**
 * Runs a program without fees. It is aborted at an opcode that the node has not confirmed only if the
 * environment has `confirmedOpcodes`.
 */
export function* runProgram({ call, overrides = {} }: Program, context: ProgramContext): Steps<CallOutcome> {
  const { environment, gas: cap, origin } = context
  const view = withoutSpareAccounts(context.view, overrides)
  const overridden = overrideState(view, stateOf(overrides), undefined)
  if ('kind' in overridden) return overridden

  const gas = call.gas !== undefined && BigInt(call.gas) < cap ? BigInt(call.gas) : cap
  const message = messageFrom(inputOf(call, origin), environment, gas)
  if ('kind' in message) return message

  return yield* runMessage(callEvm(), message, environment, { ...context, view: overridden.view })
}

/** Returns the program that repeats a call without its fees. It has a gas limit only if `call` has one. */
export function programOfCall(call: CallInput, state: StateOverrides): Program {
  const { from, to, input, gas, value, accessList } = call
  const list = accessList?.map(({ address, storageKeys }) => ({
    address: toHex(address),
    storageKeys: storageKeys.map((key) => toHex(key)),
  }))

  const json: ProgramCall = {
    from: from && toHex(from),
    to: to && toHex(to),
    data: input && toHex(input),
    gas: quantityOf(gas),
    value: value ? quantityOf(value) : undefined,
    accessList: list?.length ? list : undefined,
  }

  if (state.size === 0) return { call: json }

  const accounts = [...state].map(([address, account]) => [address, accountJson(account)] as const)
  return { call: json, overrides: Object.fromEntries(accounts) }
}

/** Returns the parameters that run a program at a block. */
export function paramsOf({ call, overrides }: Program, { hash }: BlockRef): unknown[] {
  return [call, { blockHash: hash }, ...(overrides ? [overrides] : [])]
}

/** Writes a number as a JSON-RPC quantity, and passes undefined through. */
export function quantityOf(value: bigint | undefined): Hex | undefined {
  return value === undefined ? undefined : `0x${value.toString(16)}`
}

function accountJson({ code, balance, nonce, state, stateDiff }: AccountOverride): ProgramAccount {
  const slotsJson = (slots: AccountOverride['state']) =>
    slots && Object.fromEntries([...slots].map(([key, value]) => [key, toHex(value)]))
  return {
    code: code && toHex(code),
    balance: quantityOf(balance),
    nonce: quantityOf(nonce),
    state: slotsJson(state),
    stateDiff: slotsJson(stateDiff),
  }
}

function inputOf(
  { from, to, data = '0x', value = '0x0', accessList }: ProgramCall,
  origin: Uint8Array,
): CallInput {
  const list = accessList?.map(({ address, storageKeys }) => ({
    address: fromHex(address),
    storageKeys: storageKeys.map((key) => fromHex(key)),
  }))
  return {
    from: from === undefined ? origin : fromHex(from),
    ...(to !== undefined && { to: fromHex(to) }),
    input: fromHex(data),
    value: BigInt(value),
    ...(list !== undefined && { accessList: list }),
  }
}

function stateOf(overrides: NonNullable<Program['overrides']>): StateOverrides {
  const slotsOf = (slots: Readonly<Record<Hex, Hex>>) =>
    new Map(Object.entries(slots).map(([key, value]) => [key as Hex, fromHex(value)]))

  const accounts = new Map<Hex, AccountOverride>()
  for (const [address, { code, balance, nonce, state, stateDiff }] of Object.entries(overrides))
    accounts.set(address as Hex, {
      ...(code !== undefined && { code: fromHex(code) }),
      ...(balance !== undefined && { balance: BigInt(balance) }),
      ...(nonce !== undefined && { nonce: BigInt(nonce) }),
      ...(state !== undefined && { state: slotsOf(state) }),
      ...(stateDiff !== undefined && { stateDiff: slotsOf(stateDiff) }),
    })
  return accounts
}

/**
 * Wraps a view so that it reports a program's own *spare* accounts as absent, which a replica with partial
 * state then need not fetch. Only those with an overridden balance qualify, because anyone can send them ether.
 */
function withoutSpareAccounts(view: StateView, overrides: NonNullable<Program['overrides']>): StateView {
  const isOwn = (address: Uint8Array): boolean =>
    isSpare(address) && overrides[toHex(address)]?.balance !== undefined

  return {
    account: (address, out) => (isOwn(address) ? Lookup.absent : view.account(address, out)),
    slot(address, slot, out) {
      if (!isOwn(address)) return view.slot(address, slot, out)
      out.fill(0, 0, 32)
      return Lookup.absent
    },
    code: (hash) => view.code(hash),
    blockHash: (number, out) => view.blockHash(number, out),
  }
}
