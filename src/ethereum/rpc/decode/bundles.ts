/**
 * Decodes the parameters of `eth_callMany`, which runs *bundles*: lists of calls, each list with its own
 * block overrides. geth has no such method, so callers write these requests for reth. Drover therefore
 * accepts reth's value formats and block override names here, even without `--lenient-params`.
 */
import type { Bundle, StateOverrides } from '#ethereum/chain/call-input.ts'
import { canonicalParams } from '#ethereum/rpc/dialect/lenient-params.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import { rpcLimits } from '#ethereum/rpc/server/limits.ts'
import { callObject } from './call-object.ts'
import { invalidArgument } from './geth-hex.ts'
import { isPlainObject } from './go-struct.ts'
import { blockOverrides, stateOverrides } from './overrides.ts'
import {
  type BlockSelector,
  blockSelector,
  hash32,
  LATEST,
  optional,
  readParams,
  required,
} from './params.ts'

type Fields = Readonly<Record<string, unknown>>

export interface CallManyRequest {
  readonly bundles: readonly RawBundle[]
  readonly where: BlockSelector
  /** How many of the block's transactions run before the calls. If undefined, the whole block does. */
  readonly transactionIndex: number | undefined
  readonly overrides: StateOverrides
  readonly rawOverrides: unknown
}

interface RawBundle extends Bundle {
  /** The calls and the block overrides as JSON, in geth's form. */
  readonly raw: { readonly calls: readonly unknown[]; readonly block: unknown }
}

const PRICE_MAX = 2n ** 128n - 1n

/**
 * Decodes the bundles, the state context (the block and transaction index at which they run) and the state
 * overrides.
 *
 * @throws RpcFailure if they are invalid, or if there are no bundles or too many calls
 */
export function callManyParams(given: unknown): CallManyRequest {
  const params = Array.isArray(given) ? (canonicalParams('eth_callMany', given) as unknown[]) : given
  const [bundles, context, overrides] = readParams(
    params,
    required((value, index) => listIn(value, index, 'a list of bundles').map((one) => bundle(one, index))),
    optional(stateContext, stateContext({}, 1)),
    optional<StateOverrides>(stateOverrides, new Map()),
  )

  if (bundles.length === 0) throw failed('invalidParams', 'bundles are empty.')
  const max = rpcLimits.simulatedCallsMax.value
  if (bundles.reduce((sum, { calls }) => sum + calls.length, 0) > max)
    throw failed('clientLimit', `too many calls: one request may have ${max}`)

  return { bundles, ...context, overrides, rawOverrides: (params as unknown[])[2] }
}

function bundle(value: unknown, index: number): RawBundle {
  const { transactions, blockOverride } = fieldsIn(value, index, 'a bundle')
  const rawCalls = listIn(transactions, index, 'a list of transactions in each bundle')
  const calls = rawCalls.map((call) => callObject(call, index))
  const prices = calls.flatMap((call) => [
    call.gasPrice,
    call.maxFeePerGas,
    call.maxPriorityFeePerGas,
    call.maxFeePerBlobGas,
  ])
  if (prices.some((price = 0n) => price > PRICE_MAX)) throw invalidArgument(index, 'a price exceeds 128 bits')

  const { blockHash, ...block } = fieldsIn(blockOverride ?? {}, index, 'an object as blockOverride')
  const { beaconRoot: _root, withdrawals: _withdrawals, ...overrides } = blockOverrides(block, index)

  const hashes = Object.entries(fieldsIn(blockHash ?? {}, index, 'an object as blockHash'))
  if (hashes.some(([number]) => !/^\d{1,20}$/.test(number)))
    throw invalidArgument(index, 'expected decimal block numbers as the keys of blockHash')
  const blockHashes = new Map(hashes.map(([number, hash]) => [Number(number), hash32(hash, index)]))

  return { calls, block: overrides, blockHashes, raw: { calls: rawCalls, block } }
}

function stateContext(value: unknown, index: number): Pick<CallManyRequest, 'where' | 'transactionIndex'> {
  const { blockNumber, transactionIndex } = fieldsIn(
    value,
    index,
    'an object with blockNumber and transactionIndex',
  )
  const position = transactionIndex ?? -1
  if (typeof position !== 'number' || !Number.isInteger(position) || position < -1)
    throw invalidArgument(index, 'expected -1 or a non-negative JSON number as transactionIndex')

  return {
    where: blockNumber == null ? LATEST : blockSelector(blockNumber, index),
    transactionIndex: position === -1 ? undefined : position,
  }
}

function fieldsIn(value: unknown, index: number, expected: string): Fields {
  if (isPlainObject(value)) return value as Fields
  throw invalidArgument(index, `expected ${expected}`)
}

function listIn(value: unknown, index: number, expected: string): readonly unknown[] {
  if (Array.isArray(value)) return value
  throw invalidArgument(index, `expected ${expected}`)
}
