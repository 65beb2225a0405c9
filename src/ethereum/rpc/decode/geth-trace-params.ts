/**
 * Decodes the parameters of Parity's trace_* methods as geth implements them, with geth's errors. These
 * methods are stricter than the rest of geth's API: the fields of a call are case-sensitive, and a filter may
 * have no unknown fields. Fields are checked in order of name.
 */
import { failed } from '#ethereum/rpc/server/errors.ts'
import { type CallObject, callObject } from './call-object.ts'
import { cannotUnmarshal, goKind, invalidArgument, quantity } from './geth-hex.ts'
import {
  fieldNames,
  inside,
  isPlainObject,
  isUint64,
  listOf,
  nameOf,
  rootOf,
  typeMismatch,
} from './go-struct.ts'
import { address, blockHash, LATEST, numberSelector, string, strings } from './params.ts'
import { TRACE_TYPES, type TraceFilter, type TraceType } from './trace-filter.ts'

const CALL_FIELDS = [
  'accessList', 'authorizationList', 'blobVersionedHashes', 'chainId', 'data', 'from', 'gas', 'gasPrice', 'input',
  'maxFeePerBlobGas', 'maxFeePerGas', 'maxPriorityFeePerGas', 'nonce', 'to', 'type', 'value',
] // biome-ignore format: one table
const FILTER_FIELDS = fieldNames(
  'blockHash',
  'fromBlock',
  'toBlock',
  'fromAddress',
  'toAddress',
  'mode',
  'after',
  'count',
)
const TRANSACTION_TYPE_MAX = 4

type Fields = Readonly<Record<string, unknown>>

/** Returns a call with only the fields that geth reads. Anything but an object is returned unchanged. */
export function knownCallFields(call: unknown): unknown {
  if (!isPlainObject(call)) return call
  const entries = CALL_FIELDS.map((name) => [name, (call as Fields)[name]])
  return Object.fromEntries(entries.filter(([, value]) => value != null))
}

/**
 * Returns a filter with its keys in their canonical spelling, and with an explicit `fromBlock` unless it has
 * a `blockHash`. Unknown fields are kept.
 */
export function explicitFilter(filter: unknown): unknown {
  if (!isPlainObject(filter)) return filter
  const fields = Object.fromEntries(filterEntries(filter))
  return 'blockHash' in fields ? fields : { fromBlock: LATEST.tag, ...fields }
}

/** Decodes the call object of `trace_call`. */
export function gethCall(value: unknown, index: number): CallObject {
  if (value === null) throw invalidArgument(index, 'call must be an object')
  const fields = knownCallFields(object(value, index)) as Fields

  const type = string(fields['type'] ?? '0x0', index)
  if (!/^(0x[\da-fA-F]|0[xX][\da-fA-F]{2})$/.test(type))
    throw invalidArgument(index, 'type must be a hex-encoded byte')
  if (Number(type) > TRANSACTION_TYPE_MAX)
    throw invalidArgument(
      index,
      `unsigned trace calls support transaction types 0 through ${TRANSACTION_TYPE_MAX}`,
    )

  return callObject(fields, index)
}

/** Decodes a list of trace types, which may have no duplicates. */
export function gethTypes(value: unknown, index: number): readonly TraceType[] {
  if (value === null) throw invalidArgument(index, 'trace types must be an array')
  return strings(list(value, index), index, 'plain').map((name, i, names) => {
    const type = TRACE_TYPES.find((known) => known === name)
    if (type !== undefined && names.indexOf(name) === i) return type
    throw invalidArgument(index, `${type ? 'duplicate' : 'unknown'} trace type ${JSON.stringify(name)}`)
  })
}

/** Decodes the calls of `trace_callMany`. `raw` has each call as JSON. */
export function gethCalls(value: unknown, index: number) {
  return list(value, index).map((entry) => {
    const pair = list(entry ?? [], index, '[]jsontext.Value')
    if (pair.length !== 2) throw invalidArgument(index, 'expected [call, traceTypes]')
    return {
      call: gethCall(pair[0], index),
      types: gethTypes(pair[1], index),
      raw: { call: knownCallFields(pair[0]) },
    }
  })
}

export function gethTraceAddress(value: unknown, index: number): readonly number[] {
  return list(value, index).map((one) => Number(quantity(one, 64, { index, type: 'hexutil.Uint64' })))
}

/** Decodes a filter. It covers the latest block by default, and a trace must match both lists of addresses. */
export function gethFilter(value: unknown, index: number): TraceFilter {
  const filter: { -readonly [K in keyof TraceFilter]: TraceFilter[K] } = {
    from: LATEST,
    to: LATEST,
    fromAddresses: [],
    toAddresses: [],
    mode: 'intersection',
    after: 0,
    count: Infinity,
  }

  for (const [name, given, key] of filterEntries(object(value, index))) {
    const at = inside(rootOf(index, 'plain'), key)
    switch (name) {
      case 'blockHash':
        filter.blockHash = blockHash(given, index)
        break
      case 'fromBlock':
      case 'toBlock':
        filter[name === 'toBlock' ? 'to' : 'from'] = numberSelector(given, index)
        break
      case 'fromAddress':
      case 'toAddress':
        filter[`${name}es`] = listOf(given, at, '[]common.Address').map((one) => address(one, index))
        break
      case 'mode':
        if (typeof given !== 'string') throw invalidArgument(index, 'mode must be a string')
        if (given !== 'union' && given !== 'intersection')
          throw invalidArgument(index, `unknown filter mode ${JSON.stringify(given)}`)
        filter.mode = given
        break
      case 'after':
      case 'count':
        if (typeof given !== 'number') throw typeMismatch(goKind(given), at, 'uint64')
        if (!isUint64(given)) throw typeMismatch(`number ${given}`, at, 'uint64')
        filter[name] = given
        break
      default:
        throw invalidArgument(index, `json: unknown field ${JSON.stringify(name)}`)
    }
  }
  return filter
}

/**
 * Rejects a filter from `gethFilter` that has both a block hash and `fromBlock` or `toBlock`. Comparing with
 * `LATEST` by identity finds the omitted bounds, because an explicit "latest" decodes to a new object.
 */
export function checkOneSelector({ blockHash: hash, from, to }: TraceFilter): void {
  if (hash !== undefined && (from !== LATEST || to !== LATEST))
    throw failed('invalidParams', 'blockHash is mutually exclusive with fromBlock and toBlock')
}

/**
 * Returns a filter's entries sorted by key: the canonical name, the value, and the key as the request spells it.
 * Known fields that are null are left out.
 */
function filterEntries(filter: object): (readonly [string, unknown, string])[] {
  const entries: (readonly [string, unknown, string])[] = []
  for (const key of Object.keys(filter).sort()) {
    const name = nameOf(FILTER_FIELDS, key)
    const value = (filter as Fields)[key]
    if (name !== undefined && value === null) continue
    entries.push([name ?? key, value, key])
  }
  return entries
}

function object(value: unknown, index: number): object {
  if (isPlainObject(value)) return value
  throw cannotUnmarshal(goKind(value), { index, type: 'map[string]jsontext.Value' })
}

function list(value: unknown, index: number, type = 'traceapi.plain'): readonly unknown[] {
  if (Array.isArray(value)) return value
  throw cannotUnmarshal(goKind(value), { index, type })
}
