/**
 * The nodes and upstreams as sources of a call: which of them may serve it, in what order, and what a response means
 * to the planner (routing/plan.ts).
 *
 * Only a light call is hedged, because a slow call would otherwise occupy every node. A read of history
 * is not, because its masters have their own order (history-masters.ts). Upstreams get only reads of the chain.
 *
 * A node without the served head is believed only about blocks that it has, and one with a short history does not
 * speak for one with a longer. Both are decided here for all methods alike, from the call's blocks and the response.
 *
 * A heavy call may be what brings a node down, so it goes nowhere else while it is in flight, or once it is lost.
 *
 * With `--preconfirmations`, a read of `pending` goes to the caller's own node, and is not hedged, because another node
 * may be a flashblock ahead or behind. It does not ask for the node's head, so its response is not held (hold.ts).
 */
import type { Coverage } from '#gateway/routing/coverage.ts'
import { clientOf } from '#gateway/routing/members.ts'
import { isUp, type Outcome, type Source } from '#gateway/routing/plan.ts'
import {
  answerOf,
  type CallLimits,
  type Reply,
  type RouteLoop,
  type Sent,
  type Server,
} from '#gateway/routing/route-loop.ts'
import type { Clock } from '#base/io/clock.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { Link } from '#cluster/link/client.ts'
import { keepsMore, lookupOf, oldestAt } from '#cluster/link/client-data.ts'
import type { ClientStatus } from '#cluster/link/codec/master-status.ts'
import { isMissingData } from '#ethereum/rpc/dialect/client-errors.ts'
import { CODE, type RpcError, TIMED_OUT } from '#ethereum/rpc/server/errors.ts'
import { hasTrait, methodOf, METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { needOf } from '#ethereum/rpc/methods/need.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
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
import { isAbsent, isNotFound } from './transaction-lookup.ts'
import type { Upstream } from './upstreams.ts'
import { isHeavy } from '#ethereum/rpc/node-load/workload.ts'
import { headId } from '#ethereum/chain/block/decided-head.ts'
import { hasBlock } from '#ethereum/chain/block/client-chain.ts'

const UNKNOWN_BLOCK: ForwardResponse = {
  kind: 'error',
  json: JSON.stringify({ code: CODE.server, message: 'header for hash not found' }),
  errorKind: 'unknownBlock',
}

export interface ForwardOptions {
  /** Set if the caller has a response without a node, so that none is waited for. */
  readonly isOptional?: boolean | undefined
  /** Set if all nodes are searched. For a transaction that may be old, one node gets a head start. */
  readonly search?: 'recent' | 'anyAge' | undefined
  /** Selects the node for a read of `pending`, if callers have their own nodes. */
  readonly callerKey?: CallerKey
}

interface Deps {
  readonly masters: MasterSelector
  readonly upstreams: readonly Upstream[]
  readonly coverage: Pick<Coverage, 'expectsMaster'>
  readonly loop: RouteLoop
  readonly clock: Clock
  /** Lets identical calls to one source share a response. */
  readonly coalesce?: ((source: string, ask: Ask) => Ask) | undefined
  readonly preconfirmations?: boolean | undefined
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
    const { callerKey } = limits.caller
    const view = () => ({ sources: this.sourcesFor({ ...call, callerKey }, attempts, send) })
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
      sources: this.#byHistory(masters.pendingSources(), call, attempts).map((node) => ({
        ...node,
        hedgeAfterMs: 0,
        send: node.link && sendTo(node.link),
      })),
    })
    const end = await loop.run({ limits, attempts, searchMs: this.searchMs({ search: 'recent' }), view })
    limits.caller.explain?.(`queried the transaction pools of ${attempts.length} masters`)
    const responses = attempts.flatMap(({ outcome }) => outcome.value ?? [])
    return end.kind === 'missing' ? responses : responses.filter((response) => !isAbsent(response))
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
    const { upstreams, coalesce, preconfirmations } = this.#deps
    const { method, isOptional } = call
    const { isPending } = needOf(call)
    const isExclusive = isHeavy(call)
    const skipsHold = preconfirmations && isPending
    const serverOf = (source: Source, ask: Ask | undefined): Server<T> => ({
      ...source,
      isOptional,
      isExclusive,
      send: ask && ((limits) => send(coalesce?.(String(source.id), ask) ?? ask, limits)),
    })
    const askOf =
      (link: Link, node: NodeSource): Ask =>
      async (request, limits) => {
        const sent = skipsHold ? { ...request, reportHeadFrom: undefined } : request
        const cause = this.#extraCauseOf(request, call, attempts)
        const own = await this.#askNode(link, { ...sent, cause }, limits)
        const isTentative = call.search && own.kind === 'answer' && own.value?.json === 'null'
        const reply = isTentative ? { ...own, kind: 'tentative' as const } : own
        return node.lacksHead ? weigh(reply, request, node) : reply
      }
    const nodes = this.#byHistory(this.#nodesFor(call, attempts), call, attempts).map(({ link, ...node }) =>
      serverOf(node, link && askOf(link, node)),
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

  /** Returns the cause of a request that is an extra one, however few its body has sent (routing/own-calls.ts). */
  #extraCauseOf(
    request: ForwardRequest,
    call: ForwardRequest & ForwardOptions,
    attempts: readonly Sent<unknown>[],
  ): ForwardRequest['cause'] {
    // Let a lookup wait for the budget in place of the call, because identical lookups share a response meanwhile.
    if (request.method !== call.method && !hasTrait(call.method, 'fee')) return 'check'

    // A slow node is often a busy one. Once it is known to be away, the other one takes its calls without a budget.
    const working = attempts.filter(({ outcome }) => outcome.kind === 'inFlight')
    if (call.search !== undefined || working.length < 2) return undefined
    const nodes = this.#deps.masters.sources().filter(isUp)
    const isAtNode = ({ source }: Sent<unknown>): boolean => nodes.some(({ id }) => id === source.id)
    return working.filter(isAtNode).length > 1 ? 'hedge' : undefined
  }

  #nodesFor(call: ForwardRequest & ForwardOptions, attempts: readonly Sent<unknown>[]): NodeSource[] {
    const { masters, coverage } = this.#deps
    const { method, search } = call
    const { isPending, isOpen } = needOf(call)
    // With gossip, a master can join at any time.
    if (masters.count() === 0) return coverage.expectsMaster() ? [masters.together()] : []
    const own = isPending ? masters.sourcesOfCaller(call.callerKey) : undefined
    if (own !== undefined) return own

    const history = historyOf(call)
    const nodes = isPending
      ? masters.pendingSources()
      : masters.sources(this.#orderFor(call), call.head?.head)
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
      // It would serve the call at its own head.
      if (node.lacksHead && isOpen) return { ...node, state: 'behind' }
      return hasNoMore(node.link) ? [] : { ...node, hedgeAfterMs: hedgeAfterMsOf(node.link) }
    })
  }

  /** Orders the masters for a read that is not of `pending`. Returns undefined for the usual order. */
  #orderFor(call: ForwardRequest & ForwardOptions): readonly Link[] | undefined {
    const { masters } = this.#deps

    // Take a receipt from the caller's own node, so that its next read of `pending` includes that transaction.
    const isReceipt = call.method === 'eth_getTransactionReceipt'
    const own = isReceipt ? masters.sourcesOfCaller(call.callerKey) : undefined
    if (own !== undefined) return own.flatMap(({ link }) => link ?? [])

    const history = historyOf(call)
    return history && orderForHistory(masters.ordered(), history)
  }

  /**
   * Compares the nodes' histories once one has reported missing data. Marks those that keep more, and drops those
   * that keep less, unless they may have the hash in their pools or among their side blocks.
   */
  #byHistory(nodes: NodeSource[], call: ForwardRequest, attempts: readonly Sent<unknown>[]): NodeSource[] {
    const reports = call.head === undefined ? [] : attempts.flatMap((one) => reportOfMissingData(one) ?? [])
    if (reports.length === 0) return nodes
    const need = needOf(call, { numberOf: () => call.blockNumber })
    const lacking = reports.map(({ id, isDenial }) => ({
      client: this.#deps.masters.sources().find((node) => node.id === id)?.client,
      read: isDenial && need.named ? lookupOf(need) : need,
      isDenial,
    }))
    return nodes.flatMap((node) => {
      const hasLess = lacking.some(
        ({ client, read, isDenial }) => !isDenial && keepsMore(client, node.client, read),
      )
      const hasMore = lacking.every(({ client, read }) => keepsMore(node.client, client, read))
      return hasLess ? [] : hasMore ? { ...node, hasMore: need.range ? 'surely' : 'perhaps' } : node
    })
  }

  async #askNode(link: Link, call: ForwardRequest, limits: CallLimits): Promise<Reply<ForwardResponse>> {
    const { method, params, head, mayStream } = call
    const { explain } = limits.caller
    explain?.(`forwarded ${method} to the node of ${link.member.name}`)
    const floor = this.#floorOf(link, call)
    const history = historyOf(call)
    const finalized = history && finalizedFor(link, history)
    const body = encodeCall(method, params, { ...call, finalized, cause: causeAt(link, call, limits) })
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
    if (hasRewound(link, response, floor)) return { kind: 'deferred' }
    // The block exists, so null only means that this node lacks it. reth and Besu respond in this way.
    const value = call.held && response.json === 'null' ? UNKNOWN_BLOCK : response
    return call.leftIf?.includes(value.errorKind)
      ? left(retryError('client_left_block'))
      : { kind: outcomeOf(call, value), value }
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

/** Counts a request to a node. Returns its cause if the node's master must pay for it from a budget. */
function causeAt(link: Link, { cause }: ForwardRequest, { ownCalls }: CallLimits): ForwardRequest['cause'] {
  // Every read of state is compared with a dev node's, and a test suite must not wait for a budget.
  if (link.member.isDevNode) return undefined
  return cause ?? (ownCalls?.take(link) ? undefined : 'check')
}

/** Returns true if a node has responded from below `floor` on its own chain. A response from another branch is held. */
function hasRewound(link: Link, { clientHead }: ForwardResponse, floor: number): boolean {
  const chain = clientOf(link)?.chain
  if (chain === undefined || clientHead === undefined) return false
  return clientHead.number < floor && hasBlock(chain, clientHead) !== false
}

function outcomeOf(call: ForwardRequest, response: ForwardResponse): Outcome['kind'] {
  const { method } = call
  const { errorKind } = response
  // Only the other nodes can tell whether the transaction exists.
  const lacks = hasTrait(method, 'lookup') ? 'partial' : 'lacks'
  if (errorKind === 'unsupported' || errorKind === 'unbounded') return lacks
  // The node has run the call, so its error is final.
  if (methodOf(method)?.repeatable !== true) return 'answer'
  if (response.isIncomplete) return 'partial'
  if (isMissingData(errorKind)) return lacks
  if (hasTrait(method, 'lookup')) return isAbsent(response) ? 'tentative' : 'answer'
  const named = !call.held && (call.chainFrom ?? 0) > 0 && isNotFound(method, response) && needOf(call).named
  // The node may have pruned the block of the hash, or no longer index its transactions.
  return named && (named.by === 'transaction' || !response.isHistory) ? 'tentative' : 'answer'
}

/** Returns what the reply of a node without the served head means. */
function weigh(
  reply: Reply<ForwardResponse>,
  call: ForwardRequest,
  node: NodeSource,
): Reply<ForwardResponse> {
  const { kind, value, left } = reply
  const holds =
    kind === 'left' ? node.state === 'ready' : !value || couldKnow(node.client, call, { kind, value })
  if (holds) return reply
  value?.streamed?.stream.cancel()
  return { kind: 'uninformed', left, value: gatewayError(retryError('client_on_other_chain')) }
}

/** Returns true if the response of a node without the served head holds all the same. */
function couldKnow(
  client: ClientStatus | undefined,
  call: ForwardRequest,
  { kind, value: response }: Outcome & { readonly value: ForwardResponse },
): boolean {
  const { errorKind } = response
  if (errorKind === 'unsupported' || errorKind === 'unbounded' || response.isOwn) return true
  if (response.clientHead !== undefined) return false
  // Such a transaction may be in a block that the node lacks.
  const isInPool = hasTrait(call.method, 'lookup') && response.json.includes('"blockNumber":null')
  if (kind === 'answer' && !isInPool) return true
  // A replica has searched the blocks from `chainFrom` on for the hash. The node must have all the earlier ones.
  const { head, blockNumber, chainFrom = Infinity } = call
  const read = needOf(call)
  const isDenial = isInPool || kind === 'tentative' || errorKind === 'unknownBlock'
  if (!isDenial || read.named === undefined || blockNumber !== undefined) return false
  const reached = Math.min(client?.number ?? 0, head?.finalized.number ?? 0)
  return reached + 1 >= chainFrom && oldestAt(client, lookupOf(read)) === 0
}

/** Returns the node of an attempt that lacked the data, and whether it has said that there is none. */
function reportOfMissingData({ source: { id, tier }, outcome: { kind, value } }: Sent<unknown>) {
  const { errorKind } = (value ?? {}) as Partial<ForwardResponse>
  const isReport = tier === 'node' && (kind === 'tentative' || kind === 'lacks' || kind === 'partial')
  if (!isReport || errorKind === 'unsupported' || errorKind === 'unbounded') return undefined
  return { id, isDenial: kind === 'tentative' || errorKind === 'unknownBlock' }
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
  const pruned = responses('lacks').find(({ errorKind }) => isMissingData(errorKind))
  // A node that lacks only the state has found the hash that another denies.
  const found = responses('lacks').find(({ errorKind }) => errorKind === 'prunedState')
  return found ?? responses('tentative')[0] ?? pruned ?? responses('partial')[0] ?? responses('lacks')[0]
}
