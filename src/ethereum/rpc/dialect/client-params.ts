/**
 * Rewrites the parameters of a forwarded call so that every execution client reads them as geth and a replica
 * do. Otherwise a result would depend on who served it: reth ignores `To` where geth takes it for `to`, reads
 * the storage key `"10"` as decimal, and applies block overrides under names that geth ignores.
 *
 * The rewrite never changes what a request means to geth. Fields that neither execution client knows are kept,
 * because a fork that this release does not implement may have added them.
 */
import { fieldNames, isPlainObject, nameOf } from '#ethereum/rpc/decode/go-struct.ts'
import { type Method, METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { signatureOf } from '#ethereum/rpc/methods/signature.ts'
import { canonicalParams } from './lenient-params.ts'
import { createParamRewrites, type Rewrite, unchanged, type ValueRewrites } from './param-shapes.ts'
import { toBlockQuantity } from '#ethereum/rpc/decode/trace-filter.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import { explicitFilter, knownCallFields } from '#ethereum/rpc/decode/geth-trace-params.ts'

/** Returns the parameters of a call in a form that every node reads alike, if its trace_* has this format. */
export function toClientParams(method: string, params: unknown, format?: TraceFormat): unknown {
  const rewrites = REWRITES.get(method)
  if (rewrites === undefined || !Array.isArray(params)) return params
  // A replica accepts reth's forms for this method.
  const list = method === 'eth_callMany' ? (canonicalParams(method, params) as unknown[]) : params
  const first = format === 'geth' ? GETH_TRACE_REWRITES.get(method) : undefined
  return list.map((value, i) => ((i === 0 && first) || (rewrites[i] ?? unchanged))(value))
}

/** The first parameters that geth's trace_* reads differently. Such a call goes only to a server with that format. */
const GETH_TRACE_REWRITES = new Map<string, Rewrite>([
  ['trace_filter', explicitFilter],
  ['trace_call', knownCallFields],
  [
    'trace_callMany',
    (pairs) =>
      Array.isArray(pairs)
        ? pairs.map((pair) => (Array.isArray(pair) ? pair.map(knownCallFields) : pair))
        : pairs,
  ],
])

const hex: Rewrite = (value) =>
  typeof value === 'string' && value.startsWith('0X') ? `0x${value.slice(2)}` : value

/** In `eth_getProof`, geth reports a key of 63 or 64 digits as a hash, and a shorter one as a quantity. */
const slot: Rewrite = (value) => {
  const [, digits] = (typeof value === 'string' && /^(?:0x)?([\da-f]{0,64})$/i.exec(value)) || []
  return digits === undefined ? value : `0x${digits.padStart(digits.length > 62 ? 64 : 1, '0')}`
}

const struct: ValueRewrites['struct'] = (fields, rethOnly = {}) => {
  const names = fieldNames(...Object.keys(fields))
  return (value) => {
    if (!isPlainObject(value)) return value
    const entries = Object.entries(value).flatMap(([given, each]) => {
      const name = nameOf(names, given)
      if (name !== undefined) return [[name, (fields[name] as Rewrite)(each)]]
      return Object.hasOwn(rethOnly, given) ? [] : [[given, each]]
    })
    return Object.fromEntries(entries)
  }
}

/** In a call, geth prefers `input` to `data`, and reth rejects it if the two differ. */
const structWithOneInput: ValueRewrites['struct'] = (fields, rethOnly) => {
  const rewrite = struct(fields, rethOnly)
  if (!('input' in fields)) return rewrite
  return (value) => {
    const call = rewrite(value)
    if (!isPlainObject(call)) return call
    const { data: _, ...rest } = call as Readonly<Record<string, unknown>>
    return typeof rest['input'] === 'string' ? rest : call
  }
}

const VALUES: ValueRewrites = {
  quantity: hex,
  bytes: hex,
  address: hex,
  hash: hex,
  slot,
  paddedSlot: hex,
  blockNumber: hex,
  struct,
}
const rewriteOfRead = createParamRewrites({ ...VALUES, struct: structWithOneInput })
const rewriteOfTrace = createParamRewrites({
  ...VALUES,
  blockNumber: (value) => hex(toBlockQuantity(value)),
  struct: structWithOneInput,
})
/** For a method that builds a transaction, and for `eth_callMany`, a replica too rejects differing `input` and `data`. */
const rewriteOfTransaction = createParamRewrites(VALUES)

/** Keeps only these fields of an object. A replica ignores any others, and reth rejects them. */
function onlyFields(object: unknown, names: readonly string[]): unknown {
  if (!isPlainObject(object)) return object
  return Object.fromEntries(
    Object.entries(object).filter(([name, value]) => value !== null && names.includes(name)),
  )
}
const BUNDLE = ['transactions', 'blockOverride']
const LOG_FILTER = ['blockHash', 'fromBlock', 'toBlock', 'address', 'topics']
const TRACE_FILTER = ['fromBlock', 'toBlock', 'fromAddress', 'toAddress', 'mode', 'after', 'count']

const REWRITES: ReadonlyMap<string, readonly Rewrite[]> = new Map(
  Object.entries<Method>(METHODS).map(([name, method]) => {
    const rewriteOf = name.startsWith('trace_')
      ? rewriteOfTrace
      : /Transaction$|^eth_callMany$/.test(name)
        ? rewriteOfTransaction
        : rewriteOfRead
    const rewrites = signatureOf(method).params.map((param): Rewrite => {
      const rewrite = rewriteOf(param)
      // A replica matches the names of a bundle and of a trace filter exactly.
      if (param.name === 'bundles')
        return (list) => rewrite(Array.isArray(list) ? list.map((one) => onlyFields(one, BUNDLE)) : list)
      if (param.type === 'traceFilter') return (filter) => rewrite(onlyFields(filter, TRACE_FILTER))
      return param.type === 'filter' ? (filter) => onlyFields(rewrite(filter), LOG_FILTER) : rewrite
    })
    return [name, rewrites]
  }),
)
