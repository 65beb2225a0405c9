/**
 * Lenient parameters (`--lenient-params`): rewrites the requests that reth accepts and geth rejects into geth's
 * form. A gateway does this before anything else reads a body, so that routing, caches, replicas and nodes
 * see only canonical requests.
 *
 * The rewrite follows each method's declared parameters in the method table. Named parameters become
 * positional, surplus ones are dropped, and each value is rewritten by its type (lenient-values.ts).
 */
import { utf8 } from '#base/lib/bytes.ts'
import { decodeUtf8Lossy } from '#base/lib/utf8-lossy.ts'
import { isPlainObject } from '#ethereum/rpc/decode/go-struct.ts'
import { hasNonceKey } from '#ethereum/rpc/decode/nonce-key.ts'
import { type Call, readBody } from '#ethereum/rpc/server/envelope.ts'
import { type Method, METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { type Signature, signatureOf } from '#ethereum/rpc/methods/signature.ts'
import { rewriteOf } from './lenient-values.ts'

type Params = Signature['params']

/** reth's names (`rpc-eth-api` and `rpc-api` of 2.5.1) for the parameters of the method table, where they differ. */
const RETH_NAMES: Readonly<Record<string, readonly string[]>> = {
  address: ['from'],
  block: ['block_number', 'block_id'],
  blocks: ['block_count'],
  call: ['request', 'transaction'],
  data: ['input', 'message'],
  filter: ['params'],
  full: ['kind', 'params'],
  hash: ['block', 'block_hash', 'tx_hash', 'transaction'],
  index: ['indices'],
  newest: ['newest_block'],
  number: ['block', 'hash'],
  options: ['opts'],
  overrides: ['state_overrides', 'state_override'],
  percentiles: ['reward_percentiles'],
  receipts: ['params'],
  rlp: ['rlp_block'],
  simulation: ['opts'],
  slot: ['index'],
  slots: ['keys', 'requests'],
  transaction: ['bytes'],
  types: ['trace_types'],
  start: ['start_exclusive'],
  end: ['end_inclusive'],
}

/**
 * The parameters of subscription calls, which are not in the method table. A key is the method, followed by
 * the kind of subscription if that has parameters of its own.
 */
const SUBSCRIPTIONS: Readonly<Record<string, string>> = {
  eth_subscribe: 'kind:text',
  'eth_subscribe logs': 'kind:text, filter',
  'eth_subscribe newPendingTransactions': 'kind:text, full:boolean?',
  'eth_subscribe stateChanges': 'kind:text, filter:stateFilter?',
  'eth_subscribe transactionReceipts': 'kind:text, receipts:object?',
  'debug_subscribe traceChain': 'subscription:text, start:number, end:number, options:object?',
  eth_unsubscribe: 'id:text',
  debug_unsubscribe: 'id:text',
}

const PARAMS: ReadonlyMap<string, Params> = new Map([
  ...Object.entries<Method>(METHODS).map(([name, method]) => [name, signatureOf(method).params] as const),
  ...Object.entries(SUBSCRIPTIONS).map(
    ([name, params]) => [name, signatureOf({ about: `${params} → text: id` }).params] as const,
  ),
])

const [NONCE_KEY] = signatureOf({ about: 'key:quantity → quantity: nonce' }).params as [Params[number]]

/** Rewrites the calls of a JSON-RPC body into geth's form. Returns the same bytes if nothing changes. */
export function canonicalBody(bytes: Uint8Array): Uint8Array {
  const body = readBody(bytes)
  if (body.kind !== 'calls') return bytes

  const changes: { readonly old: string; readonly text: string }[] = []
  for (const item of body.items) {
    if (item.kind !== 'call') continue
    const text = canonicalCall(item.call)
    if (text !== undefined) changes.push({ old: item.call.requestText, text })
  }
  if (changes.length === 0) return bytes

  // Replace the calls in the body's text, so that the invalid elements of a batch keep their places.
  const whole = decodeUtf8Lossy(bytes)
  let out = ''
  let from = 0
  for (const { old, text } of changes) {
    const at = whole.indexOf(old, from)
    out += whole.slice(from, at) + text
    from = at + old.length
  }
  return utf8(out + whole.slice(from))
}

/** Returns the text of a call in geth's form, or undefined if it has that form already. */
function canonicalCall({
  method,
  params: parsed,
  idText,
  requestText,
  notification,
}: Call): string | undefined {
  if (typeof parsed !== 'object' || parsed === null) return undefined

  const given = LONG_INTEGER.test(requestText) ? exactParams(requestText) : parsed
  const params = JSON.stringify(canonicalParams(method, given))
  if (params === JSON.stringify(parsed)) return undefined

  const id = notification ? '' : `"id":${idText},`
  return `{"jsonrpc":"2.0",${id}"method":${JSON.stringify(method)},"params":${params}}`
}

/** Returns the parameters of a call in geth's form. */
export function canonicalParams(method: string, given: unknown): unknown {
  if (typeof given !== 'object' || given === null) return given

  // For a subscription, the kind is the first parameter, or is named `kind` or `subscription`.
  const { 0: first, kind = first, subscription = kind } = given as Readonly<Record<string, unknown>>
  const params =
    PARAMS.get(`${method} ${typeof subscription === 'string' ? subscription : ''}`) ?? PARAMS.get(method)
  if (params === undefined) return given

  const list = Array.isArray(given) ? given : positional(given, params)
  const values = params.slice(0, list.length).map((param, i) => rewriteOf(param)(list[i]))

  // Fill in the percentiles and the log filter, which geth requires although both may be empty.
  if (method === 'eth_feeHistory' && values.length >= 2) values[2] ??= []
  if (method === 'eth_subscribe' && subscription === 'logs') values[1] ??= {}
  // Keep Drover's own `cursor` option, which would otherwise be dropped as a surplus parameter.
  if (method === 'eth_subscribe' && isPlainObject(list[1]) && 'cursor' in list[1]) values[1] ??= list[1]

  // Keep a nonce key too, because the call would otherwise return another nonce.
  const withKey = method === 'eth_getTransactionCount' && [...values, rewriteOf(NONCE_KEY)(list[2])]
  return hasNonceKey(method, withKey) ? withKey : values
}

/** Puts named parameters in order. Like reth, it takes snake case and camel case, and ignores unknown names. */
function positional(given: object, params: Params): unknown[] {
  const keyOf = (name: string): string => name.replaceAll('_', '').toLowerCase()
  const left = new Map(Object.entries(given).map(([name, value]) => [keyOf(name), value]))

  const list = params.map(({ name }) => {
    const key = [name, ...(RETH_NAMES[name] ?? [])].map(keyOf).find((each) => left.has(each)) ?? name
    const value: unknown = left.get(key) ?? null
    left.delete(key)
    return value
  })
  return list.slice(0, list.findLastIndex((value) => value !== null) + 1)
}

/** A JSON number that `JSON.parse` may round, such as an amount in wei. */
const LONG_INTEGER = /[:,[]\s*\d{16}/

/** Parses a call's parameters, with each integer above 2^53 as a decimal string. reth accepts up to 64 bits. */
function exactParams(requestText: string): object {
  const exact = (_key: string, value: unknown, { source = '' }: { readonly source?: string }): unknown =>
    /^\d{16,20}$/.test(source) && !Number.isSafeInteger(value) ? source : value
  return (JSON.parse(requestText, exact as never) as { readonly params: object }).params
}
