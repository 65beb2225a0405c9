/**
 * Checks that a call has a *known form*, one whose whole cost a node's limits on gas and time are known to
 * cover (docs/reference/forwarding.md#what-limits-each-kind-of-work). It also weighs a call by its size.
 *
 * Gas meters only the execution of the calls themselves, so everything else in a request, such as its
 * overrides, has a limit here. An `eth_simulateV1` passes only if all fields outside its calls are listed
 * below, under the names that `toClientParams` gives them.
 */
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import { payloadFrom, payloadTo } from '#ethereum/chain/codec/rlp-scan.ts'
import { SYSTEM_CONTRACTS } from '#ethereum/chain/ethereum/reported-names.ts'
import { createdAddress } from '#ethereum/chain/transaction/sender.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import { fieldNames, isPlainObject, structFields } from '#ethereum/rpc/decode/go-struct.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import { rpcLimits } from '#ethereum/rpc/server/limits.ts'
import { isSend, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { CALL_PATHS } from '#ethereum/rpc/pass-through/table.ts'
import { objectsAt } from './endpoint-limits.ts'
import { nodeLimits } from './limits.ts'

type Fields = Readonly<Record<string, unknown>>

export interface ListedCall {
  readonly method: string
  readonly params: readonly unknown[]
  /** The number of the block on which the call runs, or of a later one. */
  readonly blockNumber?: number | undefined
  /** The format of `trace_*` at the node that gets the call, if it is known. */
  readonly nodeTraceFormat?: TraceFormat | undefined
}

// The known fields of each kind of object in an `eth_simulateV1` request.
const SIMULATION = ['blockStateCalls', 'traceTransfers', 'validation', 'returnFullTransactions']
const BLOCK = ['calls', 'stateOverrides', 'blockOverrides']
const HEADER = [
  ...['number', 'time', 'gasLimit', 'feeRecipient', 'prevRandao', 'difficulty'],
  ...['baseFeePerGas', 'blobBaseFee', 'beaconRoot', 'withdrawals'],
]
const ACCOUNT = ['balance', 'nonce']
const CONTRACT = [...ACCOUNT, 'code', 'state', 'stateDiff']
/** The ranges in which chains put their precompiles and system contracts, including those of later forks. */
const RESERVED = /^0x(0{34}|0000(?!0000)|420{34}|f{38})/
const HASH_CHARACTERS = 66
/** The most characters of a caller's field name or address that an error message repeats. */
const ECHOED_CHARACTERS_MAX = 42
const BLOB_BYTES = 131_072

/** Returns what a node cannot limit in a call's overrides and lists, or undefined if it has a known form. */
export function unknownFormOf(call: ListedCall): string | undefined {
  const { method, params } = call
  const { nodeOverridesMax, nodeAuthorizationsMax } = nodeLimits
  if (methodOf(method)?.calls === undefined) return undefined

  if (method === 'eth_simulateV1') {
    const part = unknownPartOf(params[0])
    return part && `a simulation with ${part}`
  }

  const isTrace = method === 'debug_traceCall'
  if (countEntries(objectsAt(params, isTrace ? [2, 'stateOverrides'] : [2])) > nodeOverridesMax.value)
    return `the time of more than ${nodeOverridesMax.value} overrides`
  if (valuesOf([params[0]], 'authorizationList').flat().length > nodeAuthorizationsMax.value)
    return `the time of more than ${nodeAuthorizationsMax.value} authorizations`

  // Limit how far a block override may lower the block number. Measure from the lower of `blockNumber` and
  // the number in the call's block parameter, unless that is a hash or tag.
  const numbers = valuesOf(objectsAt(params, isTrace ? [2, 'blockOverrides'] : [3]), 'number')
  const named =
    typeof params[1] === 'string' && params[1].length < HASH_CHARACTERS ? uint64Of(params[1]) : undefined
  const base = Math.min(call.blockNumber ?? Infinity, named ?? Infinity)
  const lowest = base - nodeLimits.nodeOverrideDepthMax.value
  return numbers.every((number) => (uint64Of(number) ?? -Infinity) >= lowest)
    ? undefined
    : 'a call with this block override'
}

/**
 * Returns a call's weight: how many of a master's permits for expensive calls it needs because of its size.
 * That is one for each blob that the node must prove. A simulation needs the square root of half its calls,
 * plus one for every eight blocks. For any other call it is 0.
 *
 * @throws RpcFailure if it has more blobs than any node accepts
 */
export function weightOfSize(call: ListedCall): number {
  const blobs = blobsToProve(call)
  const max = nodeLimits.nodeBlobsMax.value
  if (blobs > max) throw failed('server', `too many blobs in transaction (have=${blobs}, max=${max})`)

  if (call.method !== 'eth_simulateV1') return blobs
  // Weigh by the square root of the number of calls, because the largest possible output grows in that way:
  // memory costs gas quadratically, but the cost starts from zero in each call.
  const calls = objectsAt(call.params[0], CALL_PATHS.simulation).length
  return Math.ceil(Math.sqrt(calls / 2) + countBlocks(call.params[0]) / 8)
}

/** Describes the first part of a simulation that a node cannot limit. Returns undefined if there is none. */
function unknownPartOf(simulation: unknown): string | undefined {
  const { nodeSimulatedBlocksMax, nodeSimulatedEntriesMax, nodeBlobsMax } = nodeLimits
  const blocks = objectsAt(simulation, ['blockStateCalls', '*'])
  const headers = blocks.map((block) => block['blockOverrides'])
  const states = objectsAt(blocks, ['*', 'stateOverrides'])
  const calls = objectsAt(simulation, CALL_PATHS.simulation)

  if (valuesOf(calls, 'blobVersionedHashes').flat().length > nodeBlobsMax.value)
    return `more than ${nodeBlobsMax.value} blobs`
  if (countEntries(states) + valuesOf(headers, 'withdrawals').flat().length > nodeSimulatedEntriesMax.value)
    return `more than ${nodeSimulatedEntriesMax.value} overrides and withdrawals`

  const [other] = [
    ...otherFields([simulation], SIMULATION),
    ...otherFields(blocks, BLOCK),
    ...otherFields(headers, HEADER),
    ...otherFields(states.flatMap(Object.values), CONTRACT),
  ]
  if (other !== undefined) return other

  // Allow overrides beyond balance and nonce only in a simulation of few blocks, and only at addresses that
  // chains do not reserve.
  const contracts = states
    .flatMap(Object.entries)
    .filter(([, fields]) => otherFields([fields], ACCOUNT).length > 0)
  if (contracts.length > 0 && countBlocks(simulation) > nodeSimulatedBlocksMax.value)
    return `overrides of code or storage, and more than ${nodeSimulatedBlocksMax.value} blocks or an overridden block number`

  const [reserved] = contracts.find(([at]) => !isOrdinary(at)) ?? []
  if (reserved !== undefined)
    return `overrides of code or storage at the reserved address ${reserved.slice(0, ECHOED_CHARACTERS_MAX)}`

  const createsAtReserved = calls.some(
    ({ from, to }) => to == null && from != null && isReserved(firstContractOf(from)),
  )
  return createsAtReserved ? 'a contract creation at a reserved address' : undefined
}

/**
 * Returns the most blocks that a simulation can have. If it overrides a block number, that is the node's
 * limit, because the node fills a gap in the numbers with empty blocks.
 */
function countBlocks(simulation: unknown): number {
  const blocks = objectsAt(simulation, ['blockStateCalls', '*'])
  const hasNumbers = valuesOf(objectsAt(blocks, ['*', 'blockOverrides']), 'number').length > 0
  return hasNumbers ? rpcLimits.simulatedBlocksMax.value : blocks.length
}

/** Counts the accounts and slots of state overrides. */
function countEntries(states: readonly Fields[]): number {
  const accounts = states.flatMap(Object.values)
  const storages = accounts.flatMap((account) => Object.values(account ?? {})).filter(isPlainObject)
  return storages.reduce((sum, slots) => sum + Object.keys(slots).length, accounts.length)
}

/** Returns true if neither an address nor that of the first contract which it would create is reserved. */
function isOrdinary(address: string): boolean {
  return !isReserved(firstContractOf(address)) && !isReserved(address.toLowerCase())
}

function isReserved(address: string | undefined): boolean {
  return (
    address === undefined || RESERVED.test(address) || SYSTEM_CONTRACTS.some(([, , at]) => at === address)
  )
}

/** Returns the address of the contract that an account creates with nonce 0, or undefined if `creator` is invalid. */
function firstContractOf(creator: unknown): string | undefined {
  const isAddress = typeof creator === 'string' && /^0x[\da-f]{40}$/i.test(creator)
  return isAddress ? toHex(createdAddress(fromHex(creator.toLowerCase()), 0n)) : undefined
}

/**
 * Counts the blobs for which a node must compute proofs: those of `eth_fillTransaction`, and those of a
 * transaction that is sent in the format before EIP-7594.
 */
function blobsToProve({ method, params: [first] }: ListedCall): number {
  if (method === 'eth_fillTransaction') return valuesOf([first], 'blobs').flat().length
  if (!isSend(method) || typeof first !== 'string' || !/^0x03[\da-f]{30}/i.test(first)) return 0

  const start = fromHex(first.slice(0, 34).toLowerCase())
  // In the format of EIP-7594, the version byte 1 follows the transaction, which is the first item of the wrapper.
  const version = 2 + 2 * payloadTo(start, payloadFrom(start, 1))
  return first.startsWith('01', version) ? 0 : Math.floor(first.length / 2 / BLOB_BYTES)
}

/** Describes whatever these values set besides the named fields of an object. */
function otherFields(values: readonly unknown[], names: readonly string[]): string[] {
  return values.flatMap((value) => {
    if (!isPlainObject(value)) return value == null ? [] : 'another value in place of an object'
    const others = Object.entries(value).filter(([name, each]) => each !== null && !names.includes(name))
    return others.map(([name]) => `the field ${name.slice(0, ECHOED_CHARACTERS_MAX)}`)
  })
}

/** Lists the values that these objects set for a field, under any spelling. */
function valuesOf(objects: readonly unknown[], name: string): unknown[] {
  const fields = objects.filter(isPlainObject).flatMap((object) => structFields(object, fieldNames(name)))
  return fields.map(([, value]) => value).filter((value) => value != null)
}

/** Reads a quantity as geth reads a block number: by its lower 64 bits. */
function uint64Of(value: unknown): number | undefined {
  const isQuantity = typeof value === 'string' && /^0x[\da-f]{1,64}$/i.test(value)
  return isQuantity ? Number(BigInt.asUintN(64, BigInt(value))) : undefined
}
