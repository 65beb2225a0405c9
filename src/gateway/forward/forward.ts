/**
 * The nodes and upstreams as sources of a call: which of them may serve it, in what order, and what a response means
 * to the planner (routing/plan.ts).
 *
 * Only a light call is hedged, because a slow call would otherwise occupy every node. A read of history
 * is not, because its masters have their own order (history-masters.ts). Upstreams get only reads of the chain.
 *
 * A heavy call may be what brings a node down, so it goes nowhere else while it is in flight, or once it is lost.
 */
import type { Coverage } from '#gateway/routing/coverage.ts'
import { clientOf } from '#gateway/routing/members.ts'
import type { Outcome, Source } from '#gateway/routing/plan.ts'
import {
  answerOf,
  type CallLimits,
  type Reply,
  type RouteLoop,
  type Sent,
  type Server,
} from '#gateway/routing/route-loop.ts'
import type { Clock } from '#io/clock.ts'
import type { Link } from '#link/client.ts'
import { isMissingData } from '#rpc/dialect/client-errors.ts'
import { CODE, type RpcError, TIMED_OUT } from '#rpc/errors.ts'
import { hasTrait, methodOf, METHODS } from '#rpc/method-table.ts'
import { needOf } from '#rpc/need.ts'
import type { ResponseItem } from '#rpc/response.ts'
import { retryError } from '#rpc/retry-reasons.ts'
import { finalizedFor, hasPrunedAsMuch, historyOf, orderForHistory } from './history-masters.ts'
import {
  type Ask,
  encodeCall,
  type ForwardRequest,
  type ForwardResponse,
  gatewayError,
  HEAVY_CALL_LOST,
  isForwarded,
  OUTCOME_UNKNOWN,
  requestMaster,
} from './master-request.ts'
import { type MasterSelector, type NodeSource, slowAfterMs } from './master-selector.ts'
import type { ResponseBudget } from './response-budget.ts'
import { isAbsent } from './transaction-lookup.ts'
import type { Upstream } from './upstreams.ts'
import { isHeavy } from '#rpc/node-load/workload.ts'
import { headId } from '#chain/block/decided-head.ts'
import { hasBlock } from '#chain/block/client-chain.ts'

const UNKNOWN_BLOCK: ForwardResponse = {
  kind: 'error',
  json: JSON.stringify({ code: CODE.server, message: 'header for hash not found' }),
  errorKind: 'unknownBlock',
}

export interface ForwardOptions {
  /** Set if the caller has a response without a node, so that none is waited for. */
  readonly isOptional?: boolean | undefined
  /** Set if the pools of all nodes are searched. For a transaction that may be old, one node gets a head start. */
  readonly search?: 'recent' | 'anyAge' | undefined
}

interface Deps {
  readonly masters: MasterSelector
  readonly upstreams: readonly Upstream[]
  readonly coverage: Pick<Coverage, 'expectsMaster'>
  readonly loop: RouteLoop
  readonly clock: Clock
  /** Lets identical calls to one source share a response. */
  readonly coalesce?: ((source: string, ask: Ask) => Ask) | undefined
}

export class Forwarder {
  readonly #deps: Deps

  constructor(deps: Deps) {
    this.#deps = deps
  }

  /**
   * Forwards a call that is not meant for replicas. Returns undefined if nobody responds, or `OUTCOME_UNKNOWN` if a
   * call with side effects may have run.
   */
  async request(
    call: ForwardRequest & ForwardOptions,
    limits: CallLimits,
    budget?: ResponseBudget,
  ): Promise<ForwardResponse | undefined> {
    const attempts: Sent<ForwardResponse>[] = []
    const isRepeatable = methodOf(call.method)?.repeatable === true
    const send = (ask: Ask, each: CallLimits) => (budget?.within(ask) ?? ask)(call, each)
    const view = () => ({ sources: this.sourcesFor(call, attempts, send) })
    const end = await this.#deps.loop.run({
      limits,
      attempts,
      isRepeatable,
      searchMs: this.searchMs(call),
      view,
    })
    if (end.kind === 'missing') return bestReport(attempts)
    return end.kind === 'timeout' && !isRepeatable ? OUTCOME_UNKNOWN : answerOf(end)
  }

  /** Queries all nodes that are at the head. After the first conclusive response, the others have `slowAfterMs`. */
  async requestAll(call: ForwardRequest, limits: CallLimits): Promise<readonly ForwardResponse[]> {
    const { masters, loop } = this.#deps
    const attempts: Sent<ForwardResponse>[] = []
    const sendTo = (link: Link) => async (each: CallLimits) => {
      const reply = await this.#askNode(link, call, each)
      return reply.kind === 'answer' ? { ...reply, kind: 'tentative' as const } : reply
    }
    const view = () => ({
      sources: masters
        .pendingSources()
        .map((node) => ({ ...node, hedgeAfterMs: 0, send: node.link && sendTo(node.link) })),
    })
    await loop.run({ limits, attempts, searchMs: this.searchMs({ search: 'recent' }), view })
    limits.caller.explain?.(`queried the transaction pools of ${attempts.length} masters`)
    return attempts.flatMap(({ outcome }) => outcome.value ?? [])
  }

  /** Runs `send` once some node is available, and again as the planner decides. Returns its answer. */
  async toAllNodes<T>(send: () => Promise<Reply<T>>, limits: CallLimits): Promise<T | undefined> {
    const { masters, loop } = this.#deps
    return answerOf(
      await loop.run<T>({ limits, view: () => ({ sources: [{ ...masters.together(), send }] }) }),
    )
  }

  /** Lists the nodes and upstreams that may serve reads in place of replicas. */
  readonly standIns = (): Source[] => [
    ...this.#deps.masters.sources(),
    ...this.#deps.upstreams.map(({ source }) => source),
  ]

  /** See `Request.searchMs`. */
  searchMs({ search }: ForwardOptions): number | undefined {
    return search && slowAfterMs(this.#deps.masters.alive())
  }

  /**
   * Lists the nodes and upstreams of a call, best first.
   *
   * @param send makes an attempt, which may take several calls to its source
   */
  sourcesFor<T>(
    call: ForwardRequest & ForwardOptions,
    attempts: readonly Sent<T>[],
    send: (ask: Ask, limits: CallLimits) => Promise<Reply<T>>,
  ): Server<T>[] {
    const { upstreams, coalesce } = this.#deps
    const { method, isOptional } = call
    const { isPending } = needOf(call)
    const isExclusive = isHeavy(call)
    const serverOf = (source: Source, ask: Ask | undefined): Server<T> => ({
      ...source,
      isOptional,
      isExclusive,
      send: ask && ((limits) => send(coalesce?.(String(source.id), ask) ?? ask, limits)),
    })
    const nodes = this.#nodesFor(call, isPending, attempts).map(({ link, ...node }) =>
      serverOf(node, link && ((...args) => this.#askNode(link, ...args))),
    )
    if (isPending || methodOf(method)?.forwarded !== true) return nodes
    // The call waits for a busy upstream only if no other has a response.
    const ordered = upstreams.toSorted((a, b) => Number(a.endpoint.isBusy()) - Number(b.endpoint.isBusy()))
    const ask =
      (one: Upstream): Ask =>
      (request, limits) =>
        one.request(request, limits, one === ordered.at(-1) ? 'last' : 'earlier')
    return [...nodes, ...ordered.map((upstream) => serverOf(upstream.source, ask(upstream)))]
  }

  #nodesFor(
    call: ForwardRequest & ForwardOptions,
    isPending: boolean,
    attempts: readonly Sent<unknown>[],
  ): NodeSource[] {
    const { masters, coverage } = this.#deps
    const { method, search } = call
    // With gossip, a master can join at any time.
    if (masters.count() === 0) return coverage.expectsMaster() ? [masters.together()] : []
    const history = historyOf(call)
    const nodes = isPending
      ? masters.pendingSources()
      : masters.sources(history && orderForHistory(masters.ordered(), history))
    const isLight = Object.hasOwn(METHODS, method) && methodOf(method)?.costClass === 'light'
    const hedgeAfterMsOf = (link: Link): number | undefined => {
      if (search === undefined) return isLight && history === undefined ? slowAfterMs([link]) : undefined
      return search === 'anyAge' && history !== undefined && link === nodes[0]?.link ? slowAfterMs([link]) : 0
    }
    const isPartial = ({ id }: Source) =>
      attempts.some((one) => one.source.id === id && one.outcome.kind === 'partial')
    const hasNoMore = (link: Link): boolean =>
      nodes
        .filter(isPartial)
        .some((pruned) => history && pruned.link && hasPrunedAsMuch(link, pruned.link, history))
    return nodes.flatMap((node) => {
      if (node.link === undefined) return node
      return hasNoMore(node.link) ? [] : { ...node, hedgeAfterMs: hedgeAfterMsOf(node.link) }
    })
  }

  async #askNode(link: Link, call: ForwardRequest, limits: CallLimits): Promise<Reply<ForwardResponse>> {
    const { method, params, head, mayStream } = call
    const { explain } = limits.caller
    explain?.(`forwarded ${method} to the node of ${link.member.name}`)
    const floor = this.#floorOf(link, call)
    const history = historyOf(call)
    const body = encodeCall(method, params, { ...call, finalized: history && finalizedFor(link, history) })
    const { kind, value: response } = await requestMaster(link, body, {
      ...limits,
      mayStream,
      clock: this.#deps.clock,
    })
    if (kind === 'lost') return this.#afterLoss(call, limits)
    if (response?.isShared) explain?.("from the master's history cache")
    const { number = Infinity } = clientOf(link) ?? {}
    // No reorg goes below the finalized block. Such a node is syncing, which takes longer than a request.
    const left = (error: RpcError): Reply<ForwardResponse> => ({
      kind: head === undefined || number < head.finalized.number ? 'refused' : 'left',
      left: headId(head),
      value: gatewayError(error),
    })
    if (response === undefined) return kind === 'left' ? left(retryError('client_on_other_chain')) : { kind }
    if (isAbsent(response) && number + 1 < (call.chainFrom ?? 0)) return { kind: 'refused' }
    if (hasRewound(link, response, floor)) return { kind: 'deferred' }
    // The block exists, so null only means that this node lacks it. reth and Besu respond in this way.
    const value = call.held && response.json === 'null' ? UNKNOWN_BLOCK : response
    return call.leftIf?.includes(value.errorKind)
      ? left(retryError('client_left_block'))
      : { kind: outcomeOf(method, value), value }
  }

  /**
   * Returns the lowest head at which a node may serve a call. It may have rewound since its last status, which only a
   * dev node's user asks for.
   */
  #floorOf({ member }: Link, call: ForwardRequest): number {
    return !member.isDevNode && needOf(call).isPending ? this.#deps.masters.served : 0
  }

  #afterLoss(call: ForwardRequest, { untilMs }: CallLimits): Reply<ForwardResponse> {
    if (!methodOf(call.method)?.repeatable || !isHeavy(call)) return { kind: 'lost' }
    return {
      kind: 'answer',
      value: this.#deps.clock.nowMs() < untilMs ? HEAVY_CALL_LOST : gatewayError(TIMED_OUT),
    }
  }
}

/** Returns true if a node has responded from below `floor` on its own chain. A response from another branch is held. */
function hasRewound(link: Link, { clientHead }: ForwardResponse, floor: number): boolean {
  const chain = clientOf(link)?.chain
  if (chain === undefined || clientHead === undefined) return false
  return clientHead.number < floor && hasBlock(chain, clientHead) !== false
}

function outcomeOf(method: string, response: ForwardResponse): Outcome['kind'] {
  const { errorKind } = response
  // Only the other nodes can tell whether the transaction exists.
  const lacks = hasTrait(method, 'lookup') ? 'partial' : 'lacks'
  if (errorKind === 'unsupported' || errorKind === 'unbounded') return lacks
  // The node has run the call, so its error is final.
  if (methodOf(method)?.repeatable !== true) return 'answer'
  if (response.isIncomplete) return 'partial'
  if (isMissingData(errorKind)) return lacks
  return hasTrait(method, 'lookup') && isAbsent(response) ? 'tentative' : 'answer'
}

/** Returns the most specific response of the nodes that lack what a call reads. */
export function bestReport(
  attempts: readonly Sent<ForwardResponse | ResponseItem>[],
): ForwardResponse | undefined {
  const responses = (kind: Outcome['kind']) =>
    attempts.flatMap(({ outcome: { value, ...own } }) =>
      own.kind === kind && value && isForwarded(value) ? value : [],
    )
  // An error that says that the data is pruned is better than a result that hides it.
  const pruned = responses('lacks').findLast(({ errorKind }) => isMissingData(errorKind))
  return responses('tentative')[0] ?? pruned ?? responses('partial')[0] ?? responses('lacks')[0]
}
