/** Decides whether a call may be sent to a production node, and pins it to one block. */
import { runsWithNearestRules } from '#rpc/decode/nearest-rules.ts'
import { isConditionalSend, methodOf } from '#rpc/method-table.ts'
import { hasForbiddenParams } from '#rpc/pass-through/forbidden.ts'
import { PASS_THROUGH, STATE_CONTEXT } from '#rpc/pass-through/table.ts'
import type { Call } from './endpoint.ts'

const SIGNS = /^eth_(sign|signTransaction|sendTransaction|resend)$/
/** Methods whose result depends on the moment, the pool or the server, whatever the parameters are. */
const UNPINNABLE =
  /^(txpool_|net_(peerCount|listening)$|rpc[_.]|eth_(blockNumber|syncing|gasPrice|maxPriorityFeePerGas|baseFee|blobBaseFee|fillTransaction|config|accounts|pendingTransactions)$)/

/** The block numbers, as quantities, that replace the tags. A tag that is absent is left as it is. */
export type Tags = Readonly<Partial<Record<'latest' | 'safe' | 'finalized', string>>>

export interface Mode {
  readonly sendsTransactions: boolean
  readonly untrustedRules?: boolean
}

/** Returns true if the method submits a signed transaction to a node's pool. */
export function isSubmission(method: string): boolean {
  return (
    method === 'eth_sendRawTransaction' ||
    method === 'eth_sendRawTransactionSync' ||
    isConditionalSend(method)
  )
}

/** Returns why a call is not sent, or undefined if it is. Only methods that are known to be reads are sent. */
export function whyNotSent({ method, params }: Call, allowed: Mode): string | undefined {
  if (allowed.untrustedRules && !runsWithNearestRules(method)) return '--untrusted-rules compares only calls'
  if (isSubmission(method)) return allowed.sendsTransactions ? undefined : 'it needs --send-transactions'
  const known = methodOf(method)
  if (known?.where === 'filter' || /_(un)?subscribe$/.test(method)) return 'it keeps state in the server'
  if (SIGNS.test(method)) return "it uses the node's keys, which a gateway never does"
  if (known === undefined)
    return 'Drover does not know it, so it may have side effects; a gateway rejects it by default'
  const isPlainRead = Array.isArray(params)
    ? !hasForbiddenParams(method, params)
    : PASS_THROUGH.get(method)?.paramsMax === undefined || params == null
  return known.repeatable && isPlainRead ? undefined : 'it has side effects'
}

/** Returns true if two correct servers may give different results, even at the same block. */
export function isUnpinnable({ method, params }: Call): boolean {
  if (UNPINNABLE.test(method) || PASS_THROUGH.get(method)?.readsHead) return true
  return isPlainObject(params) || (JSON.stringify(params) ?? '').includes('"pending"')
}

/** Replaces the block tags of a call with numbers, including a `latest` that the call leaves out. */
export function pinCall({ method, params }: Call, tags: Tags): Call {
  if (!Array.isArray(params)) return { method, params }
  const filled: unknown[] = [...params]
  for (const { index, field } of defaultsOf(method)) {
    const value = filled[index]
    if (field === undefined && filled.length >= index) filled[index] ??= 'latest'
    else if (field !== undefined && isPlainObject(value) && value['blockHash'] == null)
      filled[index] = { ...value, [field]: value[field] ?? 'latest' }
  }
  const pinTag = (value: unknown): unknown =>
    typeof value === 'string' && Object.hasOwn(tags, value) ? tags[value as keyof Tags] : value
  const pinFields = (object: object): object =>
    Object.fromEntries(
      Object.entries(object).map(([name, value]) => [name, /block/i.test(name) ? pinTag(value) : value]),
    )
  return { method, params: filled.map((value) => (isPlainObject(value) ? pinFields(value) : pinTag(value))) }
}

/** Lists the parameters of a method that default to `latest`. */
function defaultsOf(method: string): readonly { readonly index: number; readonly field?: string }[] {
  if (method === 'eth_getLogs') return ['fromBlock', 'toBlock'].map((field) => ({ index: 0, field }))
  if (method === 'eth_callMany') return [STATE_CONTEXT]
  const block = methodOf(method)?.block
  if (block?.by === 'range') return [{ index: 0, field: 'toBlock' }]
  if (block?.by === 'hash' && block.index > 0) return [block]
  return PASS_THROUGH.get(method)?.blocks.filter(({ defaultsToLatest }) => defaultsToLatest) ?? []
}

function isPlainObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}
