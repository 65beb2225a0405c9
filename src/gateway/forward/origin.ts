/**
 * Determines who answered a call, and why it was forwarded if it was. Only metrics and the headers that
 * explain a request's route use this.
 */
import type { ForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'
import type { CallSource } from '#ethereum/rpc/compare/sources.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import type { Caller } from '#cluster/link/requests.ts'
import type { Origin } from '#gateway/calls/origin.ts'
import type { ForwardRequest, ForwardResponse } from './master-request.ts'
import { isSubmission, methodOf } from '#ethereum/rpc/methods/method-table.ts'

/**
 * The origin of a replica's response that was compared with that of a dev node, such as anvil. It does not
 * count as the node's, because in front of a real node the call would not have been forwarded.
 */
export const CONFIRMED: Origin = { source: 'replica', reason: 'dev_node' }
const CACHE: Origin = { source: 'cache' }
const REPLICA: Origin = { source: 'replica' }
/**
 * The origin of a replica's response for which that replica, or another one, has fetched state from a node.
 */
export const FETCHED: Origin = { source: 'node', reason: 'fetched' }

/**
 * Returns who answered a call, as `X-Drover-Sources` reports it. A cached response of a node keeps its
 * forward reason.
 */
export function toCallSource(origin: Origin | undefined): CallSource {
  return { source: origin?.source ?? 'gateway', reason: origin?.reason ?? origin?.sharedReason }
}

/** Returns the origin of a replica's response. */
export function originOfItem(item: ResponseItem, isCached?: true): Origin {
  if (isCached) return CACHE
  return item.usedClient ? FETCHED : REPLICA
}

/** Returns the origin of a forwarded call. Without a response, the call still counts as one for the node. */
export function originOfForward(reason: ForwardReason, response?: ForwardResponse): Origin {
  // Count the response of an identical call as cached, unless the node stands in for the replicas. While the
  // head is stalled, the cache would otherwise hide that every answer comes from the node.
  if (response?.isShared && reason !== 'stand_in') return { source: 'cache', sharedReason: reason }
  return { source: response?.isUpstream ? 'upstream' : 'node', reason }
}

/** Returns the origin of a call that goes straight to a master. A private relay counts as an upstream. */
export function originAtMaster({ method }: ForwardRequest, { isPrivate }: Caller): Origin {
  if (methodOf(method) === undefined) return { source: 'node', reason: 'pass_through' }
  if (!isSubmission(method)) return { source: 'node', reason: 'pending' }
  const isRelayed = isPrivate === true || method === 'drover_sendPrivateRawTransaction'
  return { source: isRelayed ? 'upstream' : 'node', reason: 'transaction' }
}
