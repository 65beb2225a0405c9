/**
 * The calls that Drover sends to two *sides*, a node and a gateway, to compare their replies. This file
 * decides whether a call may be sent to a production node, and pins it to one block.
 */
import { runsWithNearestRules } from '#ethereum/rpc/decode/nearest-rules.ts'
import { hasTrait, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { hasForbiddenParams } from '#ethereum/rpc/pass-through/forbidden.ts'
import { PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'
import { isPlainObject } from '#ethereum/rpc/decode/go-struct.ts'
import { needOf, withoutTags } from '#ethereum/rpc/methods/need.ts'
import type { RpcError } from '#ethereum/rpc/server/errors.ts'
import { traceOptionsOf } from '#ethereum/rpc/node-load/trace-options.ts'

/** The error code of a reply that represents a failure of the transport. */
export const NO_RESPONSE = 0

export interface Call {
  readonly method: string
  readonly params: unknown
}

/** One call, or a batch. */
export interface Request {
  readonly calls: readonly Call[]
  readonly isBatch: boolean
}

export interface Reply {
  readonly result?: unknown
  readonly error?: RpcError
}

/**
 * The methods whose result depends on the moment or the server whatever the parameters are. `isUnpinnable`
 * finds further ones in the method table.
 */
const UNPINNABLE =
  /^(net_(peerCount|listening)$|rpc[_.]|txpool_|debug_printBlock$|eth_(blockNumber|syncing|maxPriorityFeePerGas|accounts)$)/

/** The block numbers, as quantities, that replace the tags. A tag that is absent is left as it is. */
export type Tags = Readonly<Partial<Record<'latest' | 'safe' | 'finalized', string>>>

export interface Mode {
  readonly sendsTransactions: boolean
  /** Set to compare only the calls that replicas can run under the nearest rules (`--untrusted-rules`). */
  readonly untrustedRules?: boolean
  /**
   * Set if Drover has generated the requests itself. It is then no failure if a gateway refuses a call that
   * it does not forward by default.
   */
  readonly isGenerated?: boolean
}

/** Returns true if the method submits a signed transaction to a node's pool. */
export function isSubmission(method: string): boolean {
  return (
    method === 'eth_sendRawTransaction' ||
    method === 'eth_sendRawTransactionSync' ||
    hasTrait(method, 'conditional')
  )
}

/** Returns why a call is not sent, or undefined if it is. Only methods that are known to be reads are sent. */
export function whyNotSent({ method, params }: Call, allowed: Mode): string | undefined {
  if (allowed.untrustedRules && !runsWithNearestRules(method)) return '--untrusted-rules compares only calls'
  if (isSubmission(method)) return allowed.sendsTransactions ? undefined : 'it would submit a transaction'

  const known = methodOf(method)
  if (known?.where === 'filter' || /_(un)?subscribe$/.test(method)) return 'it keeps state in the server'
  if (hasTrait(method, 'signs')) return "it uses the node's keys, which a gateway never does"
  if (known === undefined)
    return 'Drover does not know it, so it may have side effects; a gateway rejects it by default'

  // Some methods are safe only up to a number of parameters (`paramsMax`). Named parameters cannot be
  // counted, so such a method is not sent with them.
  const isPlainRead = Array.isArray(params)
    ? !hasForbiddenParams(method, params)
    : PASS_THROUGH.get(method)?.paramsMax === undefined || params == null
  return known.repeatable && isPlainRead ? undefined : 'it has side effects'
}

/** Returns true if two correct servers may give different results, even at the same block. */
export function isUnpinnable({ method, params }: Call): boolean {
  if (dependsOnHead({ method, params })) return false
  if (hasTrait(method, 'readsHead') || method === 'eth_fillTransaction' || isPlainObject(params)) return true
  if (!isSubmission(method) && needOf({ method, params }).isPending) return true
  return UNPINNABLE.test(method)
}

/**
 * Returns whether both sides have served a call from the same inputs. That is in doubt only for a call such
 * as `eth_gasPrice`, which reads the head and has no block parameter. For such a call, both sides must still
 * be at the block `hash`, and for `eth_gasPrice` they must also suggest the same tip. Call it after both have
 * responded.
 *
 * @param hash the block that both had reached before the call
 */
export async function hasSameInputs(
  call: Call,
  hash: string,
  sides: readonly ((call: Call) => Promise<Reply | undefined>)[],
): Promise<boolean> {
  if (!dependsOnHead(call)) return true

  const read = (method: string, ...params: unknown[]) =>
    Promise.all(sides.map(async (send) => (await send({ method, params }))?.result))
  // Compare the suggested tips, because each node suggests its own, and an operator can set a floor.
  if (call.method === 'eth_gasPrice' && new Set(await read('eth_maxPriorityFeePerGas')).size > 1) return false

  const heads = await read('eth_getBlockByNumber', 'latest', false)
  return heads.every((head) => (head as { readonly hash?: unknown } | null | undefined)?.hash === hash)
}

/** Returns true for a call without a block parameter whose result is determined by the head. */
export function dependsOnHead({ method, params }: Call): boolean {
  if (method !== 'eth_fillTransaction') return /^eth_(config|gasPrice|baseFee|blobBaseFee)$/.test(method)

  // With a nonce and a tip, the result of `eth_fillTransaction` no longer depends on the node's pool or
  // suggestions.
  const { nonce, maxPriorityFeePerGas } = ([params].flat()[0] ?? {}) as Readonly<Record<string, unknown>>
  return nonce != null && maxPriorityFeePerGas != null
}

/** Replaces the block tags of a call with numbers, including a `latest` that the call leaves out. */
export function pinCall({ method, params }: Call, tags: Tags): Call {
  if (!Array.isArray(params) || tags.latest === undefined) return { method, params }

  const blockAt = (tag: keyof Tags) => ({ number: Number(tags[tag] ?? 0) })
  const head = { head: blockAt('latest'), safe: blockAt('safe'), finalized: blockAt('finalized') }
  const need = needOf({ method, params }, { head })

  // Fill in a missing block only where it is optional, so that an invalid call stays invalid.
  const blocks = need.blocks.filter(({ param: { index, field }, value }) => {
    const isWritten = JSON.stringify(params[index] ?? null).includes(JSON.stringify(value))
    const isLeftOut = field ? isPlainObject(params[index]) : index <= params.length && params[index] == null
    return value !== 'earliest' && (isWritten || isLeftOut)
  })
  return { method, params: withoutTags(params, { ...need, blocks }) }
}

/** Returns a call's method, and its tracer or trace types if it has any, as in `debug_traceCall:callTracer`. */
export function nameOf(call: Call): string {
  const options = traceOptionsOf(call)
  const types = /^trace_(call$|replay)/.test(call.method) && [call.params].flat()[1]
  const tracers = [options === undefined ? types : (options.tracer ?? 'structLogs')].flat().slice(0, 3)

  const names = tracers.filter((name) => typeof name === 'string' && /^\w{1,64}$/.test(name))
  return names.length === 0 ? call.method : `${call.method}:${names.join('+')}`
}
