/**
 * Coalesces identical concurrent calls to masters and upstreams, and caches the responses of nodes. A
 * *flight* is a call in progress, whose response further callers may wait for.
 *
 * A response that depends only on the blocks that its call names, such as a trace, stays cached when the head
 * moves, because its key has their hash (`blockKey`). Any other response is cached only until the head moves,
 * and only if its block has no trusted rules. Replicas cannot execute such a block, so the node would get
 * every repetition.
 */
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { textKey } from '#ethereum/chain/codec/map-key.ts'
import type { Ask, ForwardRequest, ForwardResponse } from '#gateway/forward/master-request.ts'
import { isAbsent } from '#gateway/forward/transaction-lookup.ts'
import { SingleFlight } from '#cluster/link/single-flight.ts'
import type { CallLimits, Reply } from '#gateway/routing/route-loop.ts'
import { hasFailedItem } from '#ethereum/rpc/methods/cache-rules.ts'
import { hasTrait } from '#ethereum/rpc/methods/method-table.ts'
import { traceOptionsOf } from '#ethereum/rpc/node-load/trace-options.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Responses } from './responses.ts'
import { compareHeads, headId } from '#ethereum/chain/block/decided-head.ts'

/**
 * How long a node's response stays cached. It is unproven, so it must not long outlast a repair or an upgrade
 * of that node.
 */
const LIFETIME_MS = 10 * 60_000
/** A result of this length is cached as bytes, which can keep their compressed form. */
const ENCODED_LENGTH_MIN = 16_384

/**
 * Returns a function that wraps `ask`, which sends calls to the master or upstream named `source`, so that
 * identical calls to that source share a response.
 */
export function coalesceForwards(responses: Responses, clock: Clock): (source: string, ask: Ask) => Ask {
  const flights = new Map<string, SingleFlight<Reply<ForwardResponse>>>()

  const find = (
    key: string,
    { isCacheable, blockKey, head }: ForwardRequest,
  ): ForwardResponse | undefined => {
    if (!isCacheable && blockKey === undefined) return undefined

    // If this call's head is newer than the cache's, advance the cache first, so that the responses for the
    // old head are not used.
    const newest = responses.head
    if (head !== undefined && (newest === undefined || compareHeads(head, newest) > 0)) responses.moveTo(head)

    const entry = responses.get(key)
    if (entry === undefined || !('response' in entry) || clock.nowMs() >= entry.expiresAtMs) return undefined

    const { response, bytes } = entry
    if (bytes === undefined) return response
    const json = fromUtf8(bytes)
    return { ...response, json, cached: { json, bytes } }
  }

  const store = (key: string, call: ForwardRequest, response: ForwardResponse): void => {
    const scope = scopeOf(call, response)
    if (scope === undefined || response.json.length > responses.entryBytesMax) return
    if (!isComplete(call, response)) return

    const expiresAtMs = clock.nowMs() + LIFETIME_MS
    const isLong = response.kind === 'result' && response.json.length >= ENCODED_LENGTH_MIN
    const bytes = isLong ? utf8(response.json) : undefined
    const json = isLong ? '' : response.json
    responses.set(key, { response: { ...response, json, isShared: true }, bytes, expiresAtMs }, scope)
  }

  const coalesce =
    (source: string, ask: Ask): Ask =>
    async (call, limits) => {
      const key = sharedKeyOf(call)
      if (key === undefined) return ask(call, limits)

      const cached = find(key, call)
      if (cached !== undefined) {
        limits.caller.explain?.("from the cache of the node's responses")
        return { kind: 'answer', value: cached }
      }

      // Share a flight only among calls with the same source, streaming flag and trace timeout. Joined
      // callers get the flight's failure too, and a call that differs in one of these might not have failed.
      const flightKey = textKey(JSON.stringify([source, key, call.mayStream, traceOptionsOf(call)?.timeout]))
      const running = flights.get(flightKey)
      if (running !== undefined) {
        const shared = await running.join(limits.caller)
        if (shared === 'left') return { kind: 'lost' }
        return shared === undefined ? coalesce(source, ask)(call, limits) : asJoined(shared, call, limits)
      }

      const flight = new SingleFlight<Reply<ForwardResponse>>(limits.caller)
      flights.set(flightKey, flight)
      let reply: Reply<ForwardResponse> | undefined
      try {
        reply = await ask(call, { ...limits, caller: flight })
        if (reply.kind === 'answer' && reply.value !== undefined) store(key, call, reply.value)
        return reply
      } finally {
        flights.delete(flightKey)

        // Do not share a reply that was cut short by the first caller's deadline, because the joined callers
        // may have more time. They then repeat the call.
        const wasCut = flight.signal.aborted || clock.nowMs() >= limits.untilMs
        flight.complete(wasCut || isStreamed(reply) ? undefined : reply)
      }
    }
  return coalesce
}

/**
 * Returns a key that is equal for calls with the same result. Returns undefined if a call must not be shared,
 * because it is not tied to a known block, or may read a block after the served head.
 */
function sharedKeyOf(call: ForwardRequest): string | undefined {
  const { method, params, at, held, blockKey, isTrusted, traceFormat } = call
  // A call is tied to a block by its cache key (`blockKey`), by a block that must be on the node's chain (`at`),
  // or by naming a served block's hash (`held`). `reportHeadFrom` is set if it may read a block that is not served.
  const isPinned = (blockKey ?? at ?? held) !== undefined && call.reportHeadFrom === undefined
  // Never share a read of the transaction pool, because a later read must see later transactions.
  if (!isPinned || hasTrait(method, 'readsPool')) return undefined

  return textKey(JSON.stringify([blockKey ?? [method, params, at], isTrusted, traceFormat]))
}

/**
 * Adapts the reply of a flight for a caller that has joined it. The response is marked as shared, unless it
 * is from the gateway or a replica (`isOwn`). If the reply says that the node has left the call's chain in a
 * reorg, `left` is set to this caller's own head.
 *
 * Failures are shared too, because each caller would otherwise repeat the call at a source that is already in
 * trouble.
 */
function asJoined(
  { kind, value, left }: Reply<ForwardResponse>,
  { head }: ForwardRequest,
  { caller }: CallLimits,
): Reply<ForwardResponse> {
  caller.explain?.('joined an identical forwarded call in flight')
  return {
    kind,
    value: value?.isOwn ? value : value && { ...value, isShared: true },
    left: left === undefined ? undefined : headId(head),
  }
}

/** Returns true if a reply is a stream. A stream has only one reader, so it cannot be shared. */
function isStreamed(reply: Reply<ForwardResponse> | undefined): boolean {
  return reply?.value?.streamed !== undefined
}

/**
 * Returns `block` if a response may be cached across heads, `head` if only until the head moves, or else
 * undefined.
 */
function scopeOf(call: ForwardRequest, response: ForwardResponse): 'head' | 'block' | undefined {
  // Cache only a node's buffered response. `isOwn` marks one from the gateway or a replica.
  if (response.isUpstream || response.isOwn || response.streamed) return undefined

  // Leave finalized blocks (`isHistory`) to the master's cache, so that a scan of the history does not evict
  // the recent ones.
  if (call.blockKey !== undefined && !response.isHistory) return 'block'
  return call.isCacheable ? 'head' : undefined
}

/**
 * Returns true if a response is final enough to be cached: a revert, or a result that is not "not found" and
 * has no failed item, such as a transaction whose trace has timed out.
 */
function isComplete({ method }: ForwardRequest, response: ForwardResponse): boolean {
  const { kind, json, errorKind } = response
  if (kind === 'error') return errorKind === 'reverted'
  if (hasTrait(method, 'raw') ? isAbsent(response) : json === 'null') return false

  // Parse the result only if it may contain a failed item, because a trace can take megabytes.
  return !json.includes('"error"') || !hasFailedItem(JSON.parse(json))
}
