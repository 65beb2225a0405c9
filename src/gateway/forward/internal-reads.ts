/**
 * Serves the reads that the gateway itself makes for subscriptions, filters, the `X-Session` header and
 * transactions. These concern blocks that came through the feed, so replicas normally serve them. A node does
 * so in two cases: while no replica is available, and when the same read is retried, because the replicas may
 * have missed a block. A retry has the option `avoided`, with the replicas that have already responded.
 */
import type { ReplicaResponse } from '#gateway/routing/replica-sources.ts'
import { BLOCK_READS } from '#gateway/routing/requirements.ts'
import type { Routed, RouteOptions } from '#gateway/routing/router.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Link } from '#cluster/link/client.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import type { BodyRequester } from '#ethereum/rpc/subscriptions/read-block.ts'
import { CallRoute, type CallRouteDeps } from './call-route.ts'
import { type Call, mapInChunks, readCalls } from '#gateway/calls/calls.ts'
import { success } from './success.ts'
import { isForwarded, toForwardResponse } from './master-request.ts'
import { ResponseBudget } from './response-budget.ts'
import type { ByteStream } from '#base/lib/byte-stream.ts'
import { headId } from '#ethereum/chain/block/decided-head.ts'

/**
 * A response with one item for each call. An item of the kind `forward` means that no replica has the data.
 */
type Read = Pick<ReplicaResponse, 'response' | 'head'> & { readonly from?: Link }

export interface ReadOptions extends RouteOptions {
  /** Returns true if a call's result is known to be null. It is called before the call is sent to a node. */
  readonly isAbsent?: (route: CallRoute) => Promise<boolean>
}

export class InternalReader {
  readonly #deps: CallRouteDeps

  constructor(deps: CallRouteDeps) {
    this.#deps = deps
  }

  /** Serves a valid call or batch at one head. Returns undefined if no replica, node or upstream can. */
  async read(body: Uint8Array, options: ReadOptions): Promise<Read | undefined> {
    const { router, head } = this.#deps
    const routed = await router.route(body, options)
    if (routed.kind === 'late' || routed.kind === 'unavailable') return undefined

    const own = routed.kind === 'response' ? routed.response : undefined
    if (routed.kind === 'response' && !routed.response.items.some(({ kind }) => kind === 'forward'))
      return routed

    const calls = readCalls(body)
    if (typeof calls === 'string') return undefined
    const items = await this.complete(calls.items as Call[], { routed, items: own?.items ?? [] }, options)

    // Start again at the new head if a reorg has removed this one at a replica or node. Copy the caller
    // without its `burst`, which ties requests that arrived together to one head, and would select the old
    // one again.
    const isStale = items.some((item) => item.kind === 'retry' && item.cause === 'left')
    if (isStale && headId(head.served()) !== headId(routed.head)) {
      const { signal, callerKey, isShared } = options.caller
      return this.read(body, { ...options, caller: { signal, callerKey, isShared } })
    }

    return { ...routed, response: { ...own, batch: calls.batch, items } }
  }

  /**
   * Returns a response for each call. It takes the replica's response from `items` if there is one, and
   * otherwise sends the call by itself to other replicas and to the nodes.
   *
   * @param routed the result of the first attempt for all the calls, which has fixed their head
   */
  complete(
    calls: readonly Call[],
    { routed, items }: { readonly routed: Routed; readonly items: readonly ResponseItem[] },
    limits: Omit<ReadOptions, 'minBlock'>,
  ): Promise<ResponseItem[]> {
    // In a retry, ask all nodes, because only one of them may have seen a block that a reorg has removed.
    const search = limits.avoided && 'recent'
    const budget = new ResponseBudget(this.#deps.isLowOnMemory)

    return mapInChunks([...calls.entries()], async ([i, call]): Promise<ResponseItem> => {
      const item = items[i]
      if (item !== undefined && item.kind !== 'forward') return item

      const route = new CallRoute(
        call,
        {
          routed,
          item,
          limits,
          budget,
          mayStream: calls.length === 1,
          isPassedOn: calls.length === 1,
          isInternal: true,
        },
        this.#deps,
      )

      // Return a replica's report of missing data as it is, except in a retry, which goes on to the nodes.
      let served = await route.fromReplicas()
      if (!limits.avoided) served ??= route.lack
      if (served === undefined) {
        const isAbsent = await limits.isAbsent?.(route)
        served = isAbsent ? toForwardResponse({ result: null }) : await route.fromAnySource({ search })
      }
      if (!isForwarded(served)) return served

      const json = success(call, served).json as string | ByteStream
      if (typeof json !== 'string') return { kind: 'streamed', stream: json }

      // If the gateway has made the response itself (`isOwn`), no source has served the call, so ask for a
      // retry, unless the response says that none has the data (`isMissing`). The cause is `left` if the
      // sources are no longer on the head's chain, as after a reorg.
      const cause = route.isStale ? 'left' : 'deferred'
      return served.isOwn && !served.isMissing ? { kind: 'retry', cause, json } : { kind: 'responded', json }
    })
  }

  /**
   * Returns a function that serves a call or batch within `timeMaxMs`. Passing it the same buffer again makes
   * that read a retry.
   *
   * @param isShared marks reads on behalf of all subscribers, whose responses are accepted even when memory
   * is low
   */
  requester({ timeMaxMs, isShared }: { timeMaxMs: number; isShared: boolean }, clock: Clock): BodyRequester {
    /**
     * The replicas that have responded to each body, which a retry avoids. A removed block may exist only on
     * the busiest replica, which the balancer would never pick.
     */
    const servedBy = new WeakMap<Uint8Array, readonly Link[]>()

    return async (body, signal, callerKey, part) => {
      const avoided = servedBy.get(body)
      const caller = { signal, callerKey, isShared }
      const needs = part ? { ...BLOCK_READS, part } : BLOCK_READS
      const untilMs = clock.nowMs() + timeMaxMs
      const { from, response } =
        (await this.read(body, { minBlock: 0, untilMs, caller, needs, avoided })) ?? {}

      // Add the replica to those that a retry avoids. If it is among them already, all have responded, so
      // start over.
      if (from !== undefined)
        servedBy.set(body, avoided?.includes(from) === false ? [...avoided, from] : [from])
      return response
    }
  }
}
