/**
 * Coalesces identical concurrent calls to masters and upstreams. Their responses are unproven, so they are cached
 * only for blocks without trusted rules, where a node serves every call, and only until the head moves.
 */
import { textKey } from '#ethereum/chain/codec/map-key.ts'
import type { Ask, ForwardRequest, ForwardResponse } from '#gateway/forward/master-request.ts'
import { SingleFlight } from '#cluster/link/single-flight.ts'
import type { CallLimits, Reply } from '#gateway/routing/route-loop.ts'
import { hasTrait } from '#ethereum/rpc/methods/method-table.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Responses } from './responses.ts'
import { compareHeads, headId } from '#ethereum/chain/block/decided-head.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'

/** The same limit as for a replica's response. */
const RESPONSE_CHARACTERS_MAX = 1024 * 1024

/** Returns the function that makes the identical calls to one source share their responses. */
export function coalesceForwards(responses: Responses, clock: Clock): (source: string, ask: Ask) => Ask {
  let newest: HeadContext | undefined
  const moveTo = (head: HeadContext): void => {
    if (newest !== undefined && compareHeads(head, newest) <= 0) return
    responses.clear()
    newest = head
  }
  const flights = new Map<string, SingleFlight<Reply<ForwardResponse>>>()
  const coalesce =
    (source: string, ask: Ask): Ask =>
    async (call, limits) => {
      const { method, params, at, held, head } = call
      // Coalesce only calls that are pinned to a block: a later read of the pool must see later transactions.
      if ((at ?? held) === undefined || call.reportHeadFrom !== undefined || hasTrait(method, 'readsPool'))
        return ask(call, limits)
      const key = textKey(JSON.stringify([method, params, at, call.isTrusted, call.mayStream]))
      if (call.isCacheable && head !== undefined) moveTo(head)
      const cached = call.isCacheable ? responses.get(key) : undefined
      if (cached !== undefined && !('rest' in cached)) {
        limits.caller.explain?.("from the cache of the node's responses")
        return { kind: 'answer', value: cached }
      }
      const running = flights.get(source + key)
      if (running !== undefined) {
        const shared = await running.join(limits.caller)
        if (shared === 'left') return { kind: 'lost' }
        return shared === undefined ? coalesce(source, ask)(call, limits) : asJoined(shared, call, limits)
      }
      const flight = new SingleFlight<Reply<ForwardResponse>>(limits.caller)
      flights.set(source + key, flight)
      let reply: Reply<ForwardResponse> | undefined
      try {
        reply = await ask(call, { untilMs: limits.untilMs, caller: flight })
        if (call.isCacheable && isCacheable(reply)) responses.set(key, { ...reply.value, isShared: true })
        return reply
      } finally {
        flights.delete(source + key)
        // The others may have more time than the first caller had.
        const wasCut = flight.signal.aborted || clock.nowMs() >= limits.untilMs
        flight.complete(wasCut || isStreamed(reply) ? undefined : reply)
      }
    }
  return coalesce
}

/** A failure is shared too, or each caller would repeat it at a source that is already in trouble. */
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

/** A stream has only one reader, so the others make the call in turn. */
function isStreamed(reply: Reply<ForwardResponse> | undefined): boolean {
  return reply?.value?.streamed !== undefined
}

function isCacheable(reply: Reply<ForwardResponse>): reply is typeof reply & { value: ForwardResponse } {
  if (reply.kind !== 'answer' || reply.value === undefined) return false
  const { kind, json, errorKind, isUpstream, streamed } = reply.value
  if (isUpstream || streamed || json.length > RESPONSE_CHARACTERS_MAX) return false
  return kind === 'result' ? json !== 'null' : errorKind === 'reverted'
}
