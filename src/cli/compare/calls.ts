/** Decides whether a call may be sent to a production node, and pins it to one block. */
import { runsWithNearestRules } from '#rpc/decode/nearest-rules.ts'
import { hasTrait, methodOf } from '#rpc/method-table.ts'
import { hasForbiddenParams } from '#rpc/pass-through/forbidden.ts'
import { PASS_THROUGH } from '#rpc/pass-through/table.ts'
import { isPlainObject } from '#rpc/decode/go-struct.ts'
import { needOf, withoutTags } from '#rpc/need.ts'
import type { Call } from './endpoint.ts'

/** Other methods whose result depends on the moment or the server, whatever the parameters are. */
const UNPINNABLE = /^(net_(peerCount|listening)$|rpc[_.]|eth_(blockNumber|syncing|fillTransaction|accounts)$)/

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
    hasTrait(method, 'conditional')
  )
}

/** Returns why a call is not sent, or undefined if it is. Only methods that are known to be reads are sent. */
export function whyNotSent({ method, params }: Call, allowed: Mode): string | undefined {
  if (allowed.untrustedRules && !runsWithNearestRules(method)) return '--untrusted-rules compares only calls'
  if (isSubmission(method)) return allowed.sendsTransactions ? undefined : 'it needs --send-transactions'
  const known = methodOf(method)
  if (known?.where === 'filter' || /_(un)?subscribe$/.test(method)) return 'it keeps state in the server'
  if (hasTrait(method, 'signs')) return "it uses the node's keys, which a gateway never does"
  if (known === undefined)
    return 'Drover does not know it, so it may have side effects; a gateway rejects it by default'
  const isPlainRead = Array.isArray(params)
    ? !hasForbiddenParams(method, params)
    : PASS_THROUGH.get(method)?.paramsMax === undefined || params == null
  return known.repeatable && isPlainRead ? undefined : 'it has side effects'
}

/** Returns true if two correct servers may give different results, even at the same block. */
export function isUnpinnable({ method, params }: Call): boolean {
  if (hasTrait(method, 'readsHead') || isPlainObject(params)) return true
  if (!isSubmission(method) && needOf({ method, params }).isPending) return true
  return UNPINNABLE.test(method) || hasTrait(method, 'fee')
}

/** Replaces the block tags of a call with numbers, including a `latest` that the call leaves out. */
export function pinCall({ method, params }: Call, tags: Tags): Call {
  if (!Array.isArray(params) || tags.latest === undefined) return { method, params }
  const blockAt = (tag: keyof Tags) => ({ number: Number(tags[tag] ?? 0) })
  const head = { head: blockAt('latest'), safe: blockAt('safe'), finalized: blockAt('finalized') }
  const need = needOf({ method, params }, { head })
  // Only a block that may be left out is filled in, so that an invalid call stays invalid.
  const blocks = need.blocks.filter(({ param: { index, field }, value }) => {
    const isWritten = JSON.stringify(params[index] ?? null).includes(`"${String(value)}"`)
    const isLeftOut = field ? isPlainObject(params[index]) : index <= params.length && params[index] == null
    return value !== 'earliest' && (isWritten || isLeftOut)
  })
  return { method, params: withoutTags(params, { ...need, blocks }) }
}
