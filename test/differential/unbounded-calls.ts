/**
 * Decides whether the docs list a request as an unbounded call (docs/reference/forwarding.md#unbounded-calls).
 * It shares no code with Drover's own classifier, whose refusals it judges.
 */
import { getContractAddress, isAddress } from 'viem'
import { jsonText } from './json-text.ts'
import type { Request } from './requests.ts'

const ALWAYS_UNBOUNDED = /^(debug_traceBlock|trace_(callMany|rawTransaction))$/
/** The position of the trace options among a method's parameters. */
const OPTIONS_AT: Readonly<Record<string, number>> = {
  debug_traceCall: 2,
  debug_traceTransaction: 1,
  debug_traceBlock: 1,
  debug_traceBlockByNumber: 1,
  debug_traceBlockByHash: 1,
  debug_traceBadBlock: 1,
  debug_intermediateRoots: 1,
}
/** geth's default for `--rpc.gascap`. */
const DEFAULT_GAS_CAP = 200_000_000
const CALL_TRACER = /^(call|flatCall|parity|erc7562|keccak256Preimage)Tracer$/
/** The tracers whose output a run at the node measures. */
const MEASURED_TRACER = /^(call|flatCall|parity|prestate|4byte|noop|mux)Tracer$/

interface NodeReply {
  readonly result?: unknown
  readonly error?: { readonly message?: string | undefined } | undefined
}

const SIMULATION_FIELD = /^(blockStateCalls|traceTransfers|validation|returnFullTransactions)$/i
const BLOCK_FIELD = /^(calls|stateOverrides|blockOverrides)$/i
const HEADER_FIELD =
  /^(number|time|gasLimit|feeRecipient|prevRandao|difficulty|baseFeePerGas|blobBaseFee|beaconRoot|withdrawals)$/i
const ACCOUNT_FIELD = /^(balance|nonce|code|state|stateDiff)$/i
/** Precompiles and the system contracts of Ethereum, the contract of EIP-4788, and the OP Stack's predeploys. */
const RESERVED = /^0x(0000|000f3df6d732807ef1319fb7b8bb8522d0beac02|420{34}|f{38})/i

/**
 * Returns true if a node cannot limit the work of a request. It covers the methods that the differential test sends.
 *
 * @param head the number of the latest block. Without it, a tag may stand for any block.
 * @param gasCap the node's, with which a call without gas runs
 * @param node the node's own response, which shows whether a trace is small
 */
export function isUnboundedCall(
  request: Request,
  head = Infinity,
  gasCap = DEFAULT_GAS_CAP,
  node: NodeReply = {},
): boolean {
  const { method } = request
  const params = paramsOf(request)
  if (params.length === 0) return false

  if (ALWAYS_UNBOUNDED.test(method)) return true
  if (method === 'eth_simulateV1') return !isAllowedSimulation(params[0])
  if (method === 'trace_call') return isUnboundedTraceCall(params, gasCap, node)
  if (method === 'trace_filter') return isLongOrPending(params[0], head)
  if (method.startsWith('trace_')) return isPending(params[0]) || listOf(params[1]).includes('vmTrace')
  return exceedsCallLimits(method, params, head) || isUnboundedTrace(request, gasCap, node)
}

/** Returns true if a request is for struct logs, which only some nodes can limit. */
export function asksForStructLogs(request: Request): boolean {
  const isTrace = request.method.startsWith('debug_trace') && request.method in OPTIONS_AT
  return isTrace && tracersOf(request).length === 0
}

/** A tracer that a request selects, by its name or its source. */
interface Tracer {
  readonly name: unknown
  readonly config: unknown
}

/** Lists the tracer of a request, and those at any depth of a `muxTracer`. */
export function tracersOf(request: Request): Tracer[] {
  const withInner = (name: unknown, config: unknown): Tracer[] => [
    { name, config },
    ...(name === 'muxTracer' ? entriesOf(config) : []).flatMap((inner) => withInner(...inner)),
  ]

  const options = optionsOf(request)
  const name = field(options, 'tracer')
  return name === undefined ? [] : withInner(name, field(options, 'tracerConfig'))
}

/** Returns the parameters as plain JSON, or none if they are not a list. */
export function paramsOf({ params }: Request): unknown[] {
  return listOf(JSON.parse(jsonText(params)))
}

/** Reads a field as geth does: under any case, with the last value, and with `null` as absent. */
export function field(object: unknown, name: string): unknown {
  return entriesOf(object).findLast(([key]) => key.toLowerCase() === name.toLowerCase())?.[1] ?? undefined
}

function isUnboundedTrace(request: Request, gasCap: number, node: NodeReply): boolean {
  if (!(request.method in OPTIONS_AT)) return false

  const tracers = tracersOf(request)
  const names = tracers.map(({ name }) => name)
  const isRepeated = new Set(names.slice(1)).size < names.length - 1
  const hasVmTrace = tracers.some(({ name, config }) => name === 'parityTracer' && field(config, 'vmTrace'))
  if (isRepeated || hasVmTrace || jsonText(tracers[0]?.config).length > 4_096) return true

  const [first, block] = paramsOf(request)
  const isCall = request.method === 'debug_traceCall'
  if (isCall) {
    const isMeasured = !isPending(block) && names.every((name) => MEASURED_TRACER.test(String(name)))
    const countsGas = tracers.some(
      ({ name, config }) =>
        name === 'prestateTracer' || field(config, 'stateDiff') || field(config, 'withLog'),
    )
    return exceedsTraceGas(tracers, first, gasCap) && (!isMeasured || countsGas || mayBeLarge(node))
  }
  return isPending(first) && (names.length === 0 || names.some((name) => CALL_TRACER.test(String(name))))
}

function isUnboundedTraceCall(
  [, types, block, , header]: unknown[],
  gasCap: number,
  node: NodeReply,
): boolean {
  const isMeasured = jsonText(types) === '["trace"]' && !isPending(block) && header == null && gasCap > 0
  // Its errors are the node's only if they are about the call's funds, gas or fees.
  return !isMeasured || node.error !== undefined || mayBeLarge(node)
}

/**
 * Returns true if a measurement may have found a trace too large. It counts up to 65 times the size of a deep frame,
 * and also the frames that a tracer omits.
 */
function mayBeLarge({ result, error }: NodeReply): boolean {
  if (result === undefined) return /timeout|timed out|no response|too large/.test(error?.message ?? '')
  return jsonText(result).length > 100_000 || Number(field(result, 'gasUsed')) > 10_000_000
}

/** Returns true if a call has more gas than its tracers allow. Those of a `muxTracer` share the allowance. */
function exceedsTraceGas(tracers: readonly Tracer[], call: unknown, gasCap: number): boolean {
  const gas = Math.min(Number(field(call, 'gas')) || gasCap, gasCap)
  return tracers.reduce((used, tracer) => used + gas / gasMaxOf(tracer), 0) > 1
}

function gasMaxOf({ name, config }: Tracer): number {
  if (name === 'noopTracer' || name === 'muxTracer') return Infinity
  if (name === '4byteTracer') return 134_000_000
  if (name === 'prestateTracer') return field(config, 'disableCode') === true ? 335_000_000 : 524_000
  return 0
}

function exceedsCallLimits(method: string, [call, at, ...rest]: unknown[], head: number): boolean {
  if (!/^(eth_(call|estimateGas|createAccessList)|debug_traceCall)$/.test(method)) return false

  const isTrace = method === 'debug_traceCall'
  const [state, header] = isTrace
    ? [field(rest[0], 'stateOverrides'), field(rest[0], 'blockOverrides')]
    : rest
  const depth = Math.min(head, numberOf(at) ?? head) - (numberOf(field(header, 'number')) ?? Infinity)
  return (
    countOverrides(state) > 20_000 || listOf(field(call, 'authorizationList')).length > 2_000 || depth > 1_024
  )
}

function isLongOrPending(filter: unknown, head: number): boolean {
  const from = field(filter, 'fromBlock')
  const to = field(filter, 'toBlock')
  if (isPending(from) || isPending(to)) return true
  if (field(filter, 'blockHash') !== undefined) return false

  // The safe and finalized blocks may be anywhere in the chain.
  const candidates = (block: unknown): number[] => {
    if (block === 'earliest') return [0]
    if (block === 'safe' || block === 'finalized') return [0, head]
    return [block === 'latest' ? head : (numberOf(block) ?? Number.NaN)]
  }
  const ends = candidates(to ?? 'latest')
  return candidates(from ?? 'latest').some((start) => ends.some((end) => Math.abs(end - start) > 100))
}

/** Follows the table in docs/reference/forwarding.md#simulations. */
function isAllowedSimulation(simulation: unknown): boolean {
  const blocks = listOf(field(simulation, 'blockStateCalls'))
  const headers = blocks.map((block) => field(block, 'blockOverrides'))
  const states = blocks.map((block) => field(block, 'stateOverrides'))
  const accounts = states.flatMap(entriesOf)
  const calls = blocks.flatMap((block) => listOf(field(block, 'calls')))

  const hasKnownFields =
    hasOnly(simulation, SIMULATION_FIELD) &&
    blocks.every((block) => hasOnly(block, BLOCK_FIELD)) &&
    headers.every((header) => hasOnly(header, HEADER_FIELD)) &&
    accounts.every(([, account]) => hasOnly(account, ACCOUNT_FIELD))
  if (!hasKnownFields) return false

  const withdrawals = headers.flatMap((header) => listOf(field(header, 'withdrawals')))
  const entries = states.reduce<number>((sum, state) => sum + countOverrides(state), withdrawals.length)
  const blobs = calls.flatMap((call) => listOf(field(call, 'blobVersionedHashes')))
  if (entries > 1_024 || blobs.length > 9) return false

  const contracts = accounts.filter(([, account]) => !hasOnly(account, /^(balance|nonce)$/i))
  const isLong = blocks.length > 16 || headers.some((header) => field(header, 'number') !== undefined)
  if (contracts.some(([address]) => isLong || isReserved(address))) return false

  return !calls.some((call) => field(call, 'to') === undefined && createsAtReserved(field(call, 'from')))
}

function isReserved(address: string): boolean {
  return RESERVED.test(address) || createsAtReserved(address)
}

function createsAtReserved(creator: unknown): boolean {
  const from = String(creator).toLowerCase()
  return isAddress(from) && RESERVED.test(getContractAddress({ from, nonce: 0n }))
}

function countOverrides(state: unknown): number {
  const accounts = entriesOf(state).map(([, account]) => account)
  const storages = accounts.flatMap((account) => [field(account, 'state'), field(account, 'stateDiff')])
  return accounts.length + storages.flatMap(entriesOf).length
}

function hasOnly(object: unknown, names: RegExp): boolean {
  return entriesOf(object).every(([name, value]) => value === null || names.test(name))
}

function isPending(block: unknown): boolean {
  return (field(block, 'blockNumber') ?? block) === 'pending'
}

function optionsOf(request: Request): unknown {
  const at = OPTIONS_AT[request.method]
  return at === undefined ? undefined : paramsOf(request)[at]
}

function numberOf(quantity: unknown): number | undefined {
  return /^0x[\da-f]{1,16}$/i.test(String(quantity)) ? Number(quantity) : undefined
}

export function listOf(value: unknown): unknown[] {
  return Array.isArray(value) ? value : []
}

export function entriesOf(value: unknown): [string, unknown][] {
  return typeof value === 'object' && value !== null && !Array.isArray(value) ? Object.entries(value) : []
}
