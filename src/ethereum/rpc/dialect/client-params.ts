/**
 * Rewrites the parameters of a forwarded call so that every execution client reads them as geth and a replica
 * do. Otherwise a result would depend on who served it: reth ignores `To` where geth takes it for `to`, reads
 * the storage key `"10"` as decimal, and applies block overrides under names that geth ignores.
 *
 * The rewrite never changes what a request means to geth. Fields and transaction types that neither execution client
 * knows are kept, because a fork that this release does not implement may have added them.
 */
import { fieldNames, isPlainObject, nameOf } from '#ethereum/rpc/decode/go-struct.ts'
import { type Method, METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { signatureOf } from '#ethereum/rpc/methods/signature.ts'
import { canonicalParams } from './lenient-params.ts'
import { createParamRewrites, type Rewrite, unchanged, type ValueRewrites } from './param-shapes.ts'
import { toBlockQuantity } from '#ethereum/rpc/decode/trace-filter.ts'
import { type Dialect, inDialect } from '#ethereum/chain/dialect.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import { explicitFilter, knownCallFields } from '#ethereum/rpc/decode/geth-trace-params.ts'

/**
 * Returns the parameters of a call in a form that every node reads alike. `format` says whether the node
 * implements the trace_* methods as geth or as reth does.
 */
export function toClientParams(method: string, params: unknown, format?: TraceFormat): unknown {
  const rewrites = REWRITES.get(method)
  if (rewrites === undefined || !Array.isArray(params)) return params

  // Convert `eth_callMany` to geth's forms first, because a replica also accepts reth's for this method.
  const list = method === 'eth_callMany' ? (canonicalParams(method, params) as unknown[]) : params
  const ofFirstParam = format === 'geth' ? GETH_TRACE_REWRITES.get(method) : undefined
  return list.map((value, i) => {
    if (i === 0 && ofFirstParam !== undefined) return ofFirstParam(value)
    return (rewrites[i] ?? unchanged)(value)
  })
}

/** Adds the `fromBlock` that a `trace_filter` has by default in a dialect. `toClientParams` leaves it at block 0. */
export function withDialectDefaults(method: string, params: unknown, dialect: Dialect | undefined): unknown {
  if (method !== 'trace_filter' || !inDialect(dialect, 'filterFromHead') || !Array.isArray(params))
    return params

  const [filter, ...rest] = params
  const hasStart = !isPlainObject(filter) || (params[0].fromBlock ?? params[0].blockHash) != null
  return hasStart ? params : [{ ...filter, fromBlock: 'latest' }, ...rest]
}

/**
 * The rewrites of the first parameters that geth's trace_* reads differently from reth's. Such a call goes only to a
 * server with geth's format.
 */
const GETH_TRACE_REWRITES = new Map<string, Rewrite>([
  ['trace_filter', explicitFilter],
  ['trace_call', knownCallFields],
  ['trace_callMany', knownFieldsOfPairs],
])

/** Rewrites the list of `trace_callMany`, in which each element is a call and its trace types. */
function knownFieldsOfPairs(pairs: unknown): unknown {
  if (!Array.isArray(pairs)) return pairs
  return pairs.map((pair) => (Array.isArray(pair) ? pair.map(knownCallFields) : pair))
}

const hex: Rewrite = (value) =>
  typeof value === 'string' && value.startsWith('0X') ? `0x${value.slice(2)}` : value

/**
 * Prefixes a storage key with `0x`. A key of 63 digits is padded to 64, because geth's `eth_getProof` reports
 * such a key as a hash, and only a shorter one as a quantity.
 */
const slot: Rewrite = (value) => {
  const [, digits] = (typeof value === 'string' && /^(?:0x)?([\da-f]{0,64})$/i.exec(value)) || []
  return digits === undefined ? value : `0x${digits.padStart(digits.length > 62 ? 64 : 1, '0')}`
}

/** The transaction types (EIP-2718) beyond Ethereum's, such as Base's 0x79, for which its node estimates otherwise. */
const LATER_TYPE = /^0x(0?[5-9a-f]|[1-7][\da-f])$/i

/** Returns a rewrite that gives an object's fields their exact names, and drops the fields that only reth reads. */
const struct: ValueRewrites['struct'] = (fields, rethOnly = {}) => {
  const names = fieldNames(...Object.keys(fields))
  return (value) => {
    if (!isPlainObject(value)) return value
    const entries = Object.entries(value).flatMap(([given, each]) => {
      const name = nameOf(names, given)
      if (name !== undefined) return [[name, (fields[name] as Rewrite)(each)]]
      const isLaterType = given === 'type' && typeof each === 'string' && LATER_TYPE.test(each)
      return Object.hasOwn(rethOnly, given) && !isLaterType ? [] : [[given, each]]
    })
    return Object.fromEntries(entries)
  }
}

/**
 * Like `struct`, but drops `data` from a call that has `input`. geth prefers `input`, whereas reth rejects a
 * call in which the two differ.
 */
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

const ZERO_WITHDRAWAL = {
  index: '0x0',
  validatorIndex: '0x0',
  address: `0x${'00'.repeat(20)}`,
  amount: '0x0',
}
const namedWithdrawal = struct({ index: hex, validatorIndex: hex, address: hex, amount: hex })

/** Gives a withdrawal all its fields. geth takes a missing one for zero, whereas reth rejects the call. */
const withdrawal: Rewrite = (value) => {
  if (!isPlainObject(value)) return value
  const given = onlyFields(namedWithdrawal(value), Object.keys(ZERO_WITHDRAWAL)) as object
  return { ...ZERO_WITHDRAWAL, ...given }
}

const VALUES: ValueRewrites = {
  quantity: hex,
  bytes: hex,
  address: hex,
  hash: hex,
  slot,
  paddedSlot: hex,
  blockNumber: hex,
  withdrawal,
  struct,
}
const rewriteOfRead = createParamRewrites({ ...VALUES, struct: structWithOneInput })
const rewriteOfTrace = createParamRewrites({
  ...VALUES,
  blockNumber: (value) => hex(toBlockQuantity(value)),
  struct: structWithOneInput,
})
/**
 * Keeps both `input` and `data`. It is for `eth_callMany` and the methods that build a transaction, in which
 * a replica too rejects the call if the two differ.
 */
const rewriteOfTransaction = createParamRewrites(VALUES)

/**
 * Keeps only the named fields of an object, because a replica ignores any other field, whereas reth rejects
 * it.
 */
function onlyFields(object: unknown, names: readonly string[]): unknown {
  if (!isPlainObject(object)) return object
  return Object.fromEntries(
    Object.entries(object).filter(([name, value]) => value !== null && names.includes(name)),
  )
}

const BUNDLE = ['transactions', 'blockOverride']
const LOG_FILTER = ['blockHash', 'fromBlock', 'toBlock', 'address', 'topics']
const TRACE_FILTER = ['fromBlock', 'toBlock', 'fromAddress', 'toAddress', 'mode', 'after', 'count']

function rewritesFor(method: string): typeof rewriteOfRead {
  if (method.startsWith('trace_')) return rewriteOfTrace
  if (/Transaction$|^eth_callMany$/.test(method)) return rewriteOfTransaction
  return rewriteOfRead
}

/** The rewrite of each parameter, by method. */
const REWRITES: ReadonlyMap<string, readonly Rewrite[]> = new Map(
  Object.entries<Method>(METHODS).map(([name, method]) => {
    const rewriteOf = rewritesFor(name)
    const rewrites = signatureOf(method).params.map((param): Rewrite => {
      const rewrite = rewriteOf(param)
      // Drop other fields of a bundle or a trace filter before the rewrite, because a replica matches their
      // names exactly.
      if (param.name === 'bundles')
        return (list) => rewrite(Array.isArray(list) ? list.map((one) => onlyFields(one, BUNDLE)) : list)
      if (param.type === 'traceFilter') return (filter) => rewrite(onlyFields(filter, TRACE_FILTER))
      return param.type === 'filter' ? (filter) => onlyFields(rewrite(filter), LOG_FILTER) : rewrite
    })
    return [name, rewrites]
  }),
)
