/**
 * Validates a call's parameters without running it, for a process that passes the call on: a gateway without
 * replicas, or a replica that lacks the data.
 *
 * Call it before a call is pinned. Pinning fills in and replaces parameters, and answers a call for a block
 * beyond the served head without asking the node. geth, however, reports the first invalid parameter before
 * it looks at any block. Most methods are decoded by their signatures in the method table, and a test
 * compares all checks with the replica's handlers.
 */
import { callManyParams } from '#ethereum/rpc/decode/bundles.ts'
import { callObject, checkBlobFeeCap } from '#ethereum/rpc/decode/call-object.ts'
import { feeHistoryParams } from '#ethereum/rpc/decode/fee-history.ts'
import { logFilter } from '#ethereum/rpc/decode/filter.ts'
import { anyBytes } from '#ethereum/rpc/decode/geth-hex.ts'
import { nearestRulesParams } from '#ethereum/rpc/decode/nearest-rules.ts'
import { hasNonceKey } from '#ethereum/rpc/decode/nonce-key.ts'
import { blockOverrides, stateOverrides } from '#ethereum/rpc/decode/overrides.ts'
import {
  address,
  blockSelector,
  boolean,
  checkSlotCount,
  hash32,
  hexUint,
  numberSelector,
  optional,
  type Param,
  proofKeys,
  readParams,
  required,
  slotsByAddress,
  string,
  strings,
} from '#ethereum/rpc/decode/params.ts'
import { checkSimulationSize, simulationRequest } from '#ethereum/rpc/decode/simulation.ts'
import { stateQuery } from '#ethereum/rpc/decode/state-filter.ts'
import { traceCallConfig, traceConfig } from '#ethereum/rpc/decode/trace-config.ts'
import { TRACE_PARAMS } from '#ethereum/rpc/decode/trace-params.ts'
import { tracedBlock } from '#ethereum/rpc/decode/traced-block.ts'
import { type Method, METHODS } from './method-table.ts'
import { signatureOf } from './signature.ts'
import { signingMethods } from './signing.ts'
import { type RpcError, RpcFailure, UnsupportedInput } from '#ethereum/rpc/server/errors.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'

type Check = (params: unknown) => unknown
type Read = Param<unknown>['read']

const bytes = (value: unknown, index: number) => anyBytes(value, { index, type: 'hexutil.Bytes' })
const CALL = required(callObject)
const AT = optional<unknown>(blockSelector, undefined)
const STATE = optional<unknown>(stateOverrides, undefined)
const BLOCK = optional<unknown>(blockOverrides, undefined)

/** Decoders by the type of a parameter, or by its name if it is a list or a plain `object`. */
const READERS: Readonly<Record<string, Read>> = {
  address,
  block: blockSelector,
  blockOverrides,
  boolean,
  bytes,
  call: callObject,
  filter: logFilter,
  hash: hash32,
  number: numberSelector,
  options: traceConfig,
  overrides: stateOverrides,
  quantity: hexUint,
  slot: string,
  stateFilter: stateQuery,
  text: string,
}

/** Returns true if only the node can check a call: bor accepts a third parameter for a block, and Base for a nonce. */
export function hasClientParams({
  method,
  params,
}: {
  readonly method: string
  readonly params?: unknown
}): boolean {
  if (hasNonceKey(method, params)) return true
  return /^eth_getBlockBy(Hash|Number)$/.test(method) && Array.isArray(params) && params.length > 2
}

/** The methods for which the node checks more or less than the signature says. */
const OWN_CHECKS: Readonly<Record<string, Check>> = {
  ...signingMethods,
  eth_call: (params) => checkBlobFeeCap(readParams(params, CALL, AT, STATE, BLOCK)[0]),
  eth_callMany: callManyParams,
  eth_estimateGas: (params) => checkBlobFeeCap(readParams(params, CALL, AT, STATE, BLOCK)[0]),
  eth_createAccessList: (params) => checkBlobFeeCap(readParams(params, CALL, AT, STATE)[0]),
  eth_feeHistory: feeHistoryParams,
  eth_getProof: (params) => proofKeys(readParams(params, required(address), required(strings), AT)[1]),
  eth_getStorageValues: (params) => checkSlotCount(readParams(params, required(slotsByAddress), AT)[0]),
  eth_simulateV1: (params) => checkSimulationSize(readParams(params, required(simulationRequest), AT)[0]),
  drover_callWithNearestRules: nearestRulesParams,
  drover_portableCall: nearestRulesParams,
  debug_traceBlock: (params) =>
    tracedBlock(readParams(params, required(bytes), optional(traceConfig, {}))[0]),
  debug_traceCall: (params) => readParams(params, CALL, AT, optional(traceCallConfig, {})),
}

const CHECKS: ReadonlyMap<string, Check> = new Map(
  Object.entries<Method>(METHODS)
    .filter(([name, { where }]) => where === 'replica' && !Object.hasOwn(TRACE_PARAMS.reth, name))
    .map(([name, method]) => [name, OWN_CHECKS[name] ?? bySignature(method)]),
)

/**
 * Validates the parameters of a call. It does nothing for a method that replicas lack, and always fails for a
 * method that signs.
 *
 * @throws RpcFailure if geth would reject the call at any block
 */
export function checkParams(method: string, params: unknown, format: TraceFormat = 'reth'): void {
  const ofTraces: Readonly<Record<string, Check>> = TRACE_PARAMS[format]
  try {
    if (Object.hasOwn(ofTraces, method)) ofTraces[method]?.(params)
    else if (!hasClientParams({ method, params })) CHECKS.get(method)?.(params)
  } catch (error) {
    // `UnsupportedInput` is valid input that only replicas cannot represent, so leave it to the node.
    if (!(error instanceof UnsupportedInput)) throw error
  }
}

/** Returns the error with which {@link checkParams} rejects a call, or undefined if it is valid. */
export function paramsErrorOf(method: string, params: unknown, format?: TraceFormat): RpcError | undefined {
  try {
    checkParams(method, params, format)
    return undefined
  } catch (error) {
    if (error instanceof RpcFailure) return error.error
    throw error
  }
}

/** Returns false if {@link checkParams} rejects a call. */
export function isValidCall(method: string, params: unknown, format?: TraceFormat): boolean {
  return paramsErrorOf(method, params, format) === undefined
}

function bySignature(method: Method): Check {
  const shape = signatureOf(method).params.map(({ name, type, isList, mayBeNull }) => {
    const read = READERS[isList || type === 'object' ? name : type] as Read
    return mayBeNull ? optional(read, undefined) : required(read)
  })
  return (params) => readParams(params, ...shape)
}
