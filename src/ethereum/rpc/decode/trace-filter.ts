/** Decodes the parameters of trace_* in reth's format: filters, trace types and indexes. */
import { toHex } from '#base/lib/bytes.ts'
import { callObject } from './call-object.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import { cannotUnmarshal, goKind } from './geth-hex.ts'
import { inside, listOf, objectOf, rootOf } from './go-struct.ts'
import {
  address,
  type BlockSelector,
  blockSelector,
  hash32,
  LATEST,
  type NumberSelector,
  numberSelector,
  strings,
} from './params.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'

/** Converts a block that is a JSON number into a quantity. Erigon's trace_* accepts both, and Ape sends a number. */
export function toBlockQuantity(value: unknown): unknown {
  return Number.isSafeInteger(value) && Number(value) >= 0 ? `0x${Number(value).toString(16)}` : value
}

/**
 * Decodes parameter `index` as a block, which may be a JSON number.
 *
 * @throws RpcFailure
 */
export function traceBlockSelector(value: unknown, index: number): BlockSelector {
  return blockSelector(toBlockQuantity(value), index)
}

export interface TraceFilter {
  readonly from: NumberSelector
  readonly to: NumberSelector
  /** The one block to search instead of the range. reth 2.5 has no such field. */
  readonly blockHash?: BlockHash
  /** Senders and recipients of a call frame. An empty list matches any address. */
  readonly fromAddresses: readonly Uint8Array[]
  readonly toAddresses: readonly Uint8Array[]
  /** `union` requires one of the two lists to match, and `intersection` both. Default: that of the node's dialect. */
  readonly mode: 'union' | 'intersection' | undefined
  /** Number of matching traces to skip. */
  readonly after: number
  readonly count: number
}

/**
 * Decodes parameter `index` as a trace filter. As in reth 2.5, the range defaults to the whole chain, and
 * `blockHash` is ignored.
 *
 * @throws RpcFailure
 */
export function traceFilter(value: unknown, index: number): TraceFilter {
  const at = rootOf(index, 'TraceFilter')
  const json = objectOf(value, at, 'TraceFilter') as Readonly<Record<string, unknown>>
  const addresses = (name: string): Uint8Array[] =>
    listOf(json[name] ?? [], inside(at, name), '[]common.Address').map((one) => address(one, index))

  const { mode } = json
  if (mode !== undefined && mode !== 'union' && mode !== 'intersection')
    throw failed('invalidParams', `invalid argument ${index}: mode must be union or intersection`)

  return {
    from: numberSelector(toBlockQuantity(json['fromBlock']) ?? '0x0', index),
    to: numberSelector(toBlockQuantity(json['toBlock']) ?? LATEST.tag, index),
    fromAddresses: addresses('fromAddress'),
    toAddresses: addresses('toAddress'),
    mode,
    after: nonNegativeInteger(json['after'] ?? 0, index),
    count: nonNegativeInteger(json['count'] ?? Number.MAX_SAFE_INTEGER, index),
  }
}

/**
 * Returns a filter from `traceFilter` as a dialect with `filterFromHead` reads its JSON.
 *
 * @throws RpcFailure
 */
export function fromHead(filter: TraceFilter, json: unknown): TraceFilter {
  const { fromBlock, toBlock, blockHash } = json as Readonly<Record<string, unknown>>
  if (blockHash == null) return fromBlock == null ? { ...filter, from: LATEST } : filter

  if ((fromBlock ?? toBlock) != null)
    throw failed(
      'invalidParams',
      'cannot specify both blockHash and fromBlock/toBlock, choose one or the other',
    )
  return { ...filter, blockHash: toHex(hash32(blockHash, 0)) as BlockHash }
}

export const TRACE_TYPES = ['trace', 'stateDiff', 'vmTrace'] as const
export type TraceType = (typeof TRACE_TYPES)[number]

/**
 * Decodes parameter `index` as a list of trace types.
 *
 * @throws RpcFailure
 */
export function traceTypes(value: unknown, index: number): readonly TraceType[] {
  return strings(value, index).map((name) => {
    const type = TRACE_TYPES.find((known) => known === name)
    if (type !== undefined) return type
    throw failed('invalidParams', `the trace type ${name} is not supported: use trace, stateDiff or vmTrace`)
  })
}

/**
 * Decodes parameter `index` as a list of indexes, each a quantity or a number.
 *
 * @throws RpcFailure
 */
export function traceIndexes(value: unknown, index: number): readonly number[] {
  if (!Array.isArray(value)) throw cannotUnmarshal(goKind(value), { index, type: 'a list of indexes' })
  return value.map((one: unknown) => nonNegativeInteger(one, index))
}

function nonNegativeInteger(value: unknown, index: number): number {
  const number = typeof value === 'string' && /^0x[0-9a-f]+$/i.test(value) ? Number(value) : value
  if (typeof number === 'number' && Number.isSafeInteger(number) && number >= 0) return number
  throw failed(
    'invalidParams',
    `invalid argument ${index}: expected a non-negative integer for after, count or an index`,
  )
}

/** Decodes the calls of `trace_callMany`. `raw` has each call as it was written. */
export function callsWithTypes(value: unknown, index: number) {
  if (!Array.isArray(value))
    throw cannotUnmarshal(goKind(value), { index, type: 'a list of calls with their trace types' })
  return value.map((pair: unknown) => {
    if (!Array.isArray(pair))
      throw cannotUnmarshal(goKind(pair), { index, type: 'a call with its trace types' })
    return { call: callObject(pair[0], index), types: traceTypes(pair[1], index), raw: { call: pair[0] } }
  })
}
