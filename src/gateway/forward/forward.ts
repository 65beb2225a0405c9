/**
 * Sends calls to nodes and upstreams. The planner (routing/plan.ts) decides when a call goes to which server,
 * or *source*. This file tells it which sources may serve a call, in what order, and what each response
 * means.
 *
 * Only a *light* call, which reads one block or account, is hedged: sent to a second node if the first is
 * slow. An expensive call would otherwise occupy every node. A read of old blocks is not hedged either,
 * because it should always reach the master that has cached it (history-masters.ts). Upstreams get only reads
 * of the chain.
 *
 * The response of a node without the served head is trusted only for blocks that the node has. A "not found"
 * from a node with a short history does not count while one with a longer history has not responded. Both
 * rules are applied here, to all methods alike.
 *
 * A *heavy* call, such as a trace, may be what crashes a node. So it is sent to no other node while it is in
 * flight, or after it was *lost*, which means that it may have run but got no response.
 *
 * With `--preconfirmations`, nodes serve flashblocks, which are early parts of the next block. Each caller is
 * then assigned a node of its own. Its reads of `pending` go there and are not hedged, because another node
 * may be a flashblock ahead or behind. Their responses are not delayed until the node's head is served, as
 * others are (hold.ts).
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
import { keepsMore, lookupOf, oldestAt, type Read } from '#cluster/link/client-data.ts'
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

/** geth's error for a block hash that it does not know. */
const UNKNOWN_BLOCK: ForwardResponse = {
  kind: 'error',
  json: JSON.stringify({ code: CODE.server, message: 'header for hash not found' }),
  errorKind: 'unknownBlock',
}

export interface ForwardOptions {
  /**
   * Set if the gateway already has an acceptable response, so that it does not wait for an unavailable node.
   */
  readonly isOptional?: boolean | undefined
  /**
   * Set to ask all nodes for a transaction or a block, because only one may have it. With `recent`, all are
   * asked at once. With `anyAge`, the best node for old blocks gets a head start.
   */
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

/** Sends calls to the masters' nodes and to the upstreams. */
export class Forwarder {
  readonly #deps: Deps

  constructor(deps: Deps) {
    this.#deps = deps
  }

  /**
   * Forwards a call that is not meant for replicas. Returns undefined if no source responds, or
   * `OUTCOME_UNKNOWN` if a call with side effects may have run.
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

  /**
   * Sends a call to all nodes that are at the head, and returns their responses. After the first one has
   * answered, the other nodes have `slowAfterMs` to do so. If a node that is needed has not responded, the
   * "not found" and "unsupported" responses are left out, because that node may have what the others lack.
   */
  async requestAll(call: ForwardRequest, limits: CallLimits): Promise<readonly ForwardResponse[]> {
    const { masters, loop } = this.#deps
    const attempts: Sent<ForwardResponse>[] = []

    // Mark each answer as tentative, which tells the planner that another node may have a better one, so that
    // it goes on to wait for them.
    const sendTo = (link: Link) => async (each: CallLimits) => {
      const reply = await this.#askNode(link, call, each)
      return reply.kind === 'answer' ? { ...reply, kind: 'tentative' as const } : reply
    }
    const view = () => ({
      sources: this.#afterReports(masters.pendingSources(), call, attempts).map((node) => ({
        ...node,
        hedgeAfterMs: 0,
        send: node.link && sendTo(node.link),
      })),
    })

    const end = await loop.run({ limits, attempts, searchMs: this.searchMs({ search: 'recent' }), view })
    limits.caller.explain?.(`queried the transaction pools of ${attempts.length} masters`)

    const responses = attempts.flatMap(({ outcome }) => outcome.value ?? [])
    if (end.kind === 'missing') return responses
    return responses.filter((response) => !isAbsent(response) && response.errorKind !== 'unsupported')
  }

  /**
   * Runs `send`, which addresses all nodes at once, as soon as any node is available. The planner may run it
   * again. Returns its answer, or undefined if there is none.
   */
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

  /**
   * Returns how long a call that goes to all nodes waits for the remaining ones after the first "not found".
   * Returns undefined unless `search` is set.
   */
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

        // While all nodes are searched, a null is only tentative, because another node may have the hash.
        const isTentative = call.search && own.kind === 'answer' && own.value?.json === 'null'
        const reply = isTentative ? { ...own, kind: 'tentative' as const } : own
        return node.lacksHead ? checkLaggingReply(reply, request, node) : reply
      }

    const nodes = this.#afterReports(this.#nodesFor(call, attempts), call, attempts).map(
      ({ link, ...node }) => serverOf(node, link && askOf(link, node)),
    )
    if (isPending || methodOf(method)?.forwarded !== true) return nodes

    // Put the busy upstreams last, so that the call queues at one only if no other has a response.
    const ordered = upstreams.toSorted((a, b) => Number(a.endpoint.isBusy()) - Number(b.endpoint.isBusy()))
    const ask =
      (one: Upstream): Ask =>
      (request, limits) =>
        one.request(request, limits, one === ordered.at(-1) ? 'last' : 'earlier')
    return [...nodes, ...ordered.map((upstream) => serverOf(upstream.source, ask(upstream)))]
  }

  /**
   * Returns why a request is an *extra* one, which the node would not get without Drover. A master limits the
   * rate of those. The cause is `check` for a request that only prepares the call, such as the lookup of a
   * block hash, and `hedge` for a duplicate. Returns undefined for the caller's own call.
   *
   * @param request what is about to be sent to the node
   * @param call the caller's call, for which it is sent
   */
  #extraCauseOf(
    request: ForwardRequest,
    call: ForwardRequest & ForwardOptions,
    attempts: readonly Sent<unknown>[],
  ): ForwardRequest['cause'] {
    // Count the preparatory lookup as the extra request, rather than the call that follows it. Extra requests
    // may have to wait, and identical lookups then share one response. A fee method is exempt, because its
    // result is derived from calls of other methods, which take its place.
    if (request.method !== call.method && !hasTrait(call.method, 'fee')) return 'check'

    // Count a call as a hedge while it is in flight at two nodes that are up, because a slow node is often a
    // busy one. Once the first node is known to be down, the second takes over its calls, and they are not
    // extra requests.
    const inFlight = attempts.filter(({ outcome }) => outcome.kind === 'inFlight')
    if (call.search !== undefined || inFlight.length < 2) return undefined

    const nodes = this.#deps.masters.sources().filter(isUp)
    const isAtNode = ({ source }: Sent<unknown>): boolean => nodes.some(({ id }) => id === source.id)
    return inFlight.filter(isAtNode).length > 1 ? 'hedge' : undefined
  }

  /** Lists the nodes for a call in the order of preference, each with the delay after which the call is hedged. */
  #nodesFor(call: ForwardRequest & ForwardOptions, attempts: readonly Sent<unknown>[]): NodeSource[] {
    const { masters, coverage } = this.#deps
    const { method, search } = call
    const { isPending, isOpen } = needOf(call)

    // If no master is known yet, wait for one where it can be expected, as with gossip.
    if (masters.count() === 0) return coverage.expectsMaster() ? [masters.together()] : []

    const own = isPending ? masters.sourcesOfCaller(call.callerKey) : undefined
    if (own !== undefined) return own

    const history = historyOf(call)
    const nodes = isPending
      ? masters.pendingSources()
      : masters.sources(this.#orderFor(call), call.head?.head)

    const isLight = Object.hasOwn(METHODS, method) && methodOf(method)?.costClass === 'light'
    const hedgeAfterMsOf = (link: Link): number | undefined => {
      // Hedge an ordinary call only if it is light, and does not read old blocks.
      if (search === undefined) return isLight && history === undefined ? slowAfterMs([link]) : undefined

      // A search goes to all nodes at once, but the best node for old blocks may get a head start.
      const hasHeadStart = search === 'anyAge' && history !== undefined && link === nodes[0]?.link
      return hasHeadStart ? slowAfterMs([link]) : 0
    }

    // Skip a node that has pruned as much as one that has already given a `partial` response, because it
    // lacks the same blocks.
    const isPartial = ({ id }: Source) =>
      attempts.some((one) => one.source.id === id && one.outcome.kind === 'partial')
    const hasNoMore = (link: Link): boolean =>
      nodes
        .filter(isPartial)
        .some((pruned) => history && pruned.link && hasPrunedAsMuch(link, pruned.link, history))

    return nodes.flatMap((node) => {
      if (node.link === undefined) return node
      // Do not send a call that may read the server's own head to a node without the served head, because the
      // result would be from an older block. The state `behind` keeps the call from it.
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
   * Adjusts the list of nodes once one of them has reported missing data, or lacks the method. A node that may
   * have more than all that have reported gets `hasMore`, so that the planner asks it before it believes them.
   */
  #afterReports(nodes: NodeSource[], call: ForwardRequest, attempts: readonly Sent<unknown>[]): NodeSource[] {
    const reports = attempts.flatMap((one) => reportOf(one) ?? [])
    if (reports.length === 0) return nodes

    const departed = this.#deps.masters.departed()
    const unlisted = departed.filter(({ id }) => !nodes.some((node) => node.id === id))
    const all = [...nodes, ...unlisted]

    // If the nodes only lack the method, a departed one has more if it has served that method.
    const missing = reports.filter(({ errorKind }) => errorKind !== 'unsupported')
    const offers = ({ id }: NodeSource) =>
      departed.some((one) => one.id === id && one.methods.has(call.method))
    const adjusted =
      missing.length === 0
        ? all.map((node): NodeSource => (offers(node) ? { ...node, hasMore: 'surely' } : node))
        : this.#byHistory(all, call, { reports: missing, departed })

    // Keep a node whose master has left the directory only if it has more.
    return adjusted.filter(({ id, hasMore }) => hasMore || !unlisted.some((node) => node.id === id))
  }

  /**
   * Sets `hasMore` for each node that keeps older data, or side chains, which all nodes in `reports` lack.
   *
   * A node that keeps less than one that has reported *pruned* data is dropped. After a "not found" it stays,
   * because it may have the hash in its transaction pool or on a side chain.
   */
  #byHistory(
    nodes: NodeSource[],
    call: ForwardRequest,
    { reports, departed }: { readonly reports: readonly Report[]; readonly departed: readonly NodeSource[] },
  ): NodeSource[] {
    if (call.head === undefined) return nodes

    const need = needOf(call, { numberOf: () => call.blockNumber })
    const mayBeSideChain = need.named?.by === 'block' && need.range === undefined
    // For each report, note its node and what that node lacks. If it has not found a hash, it lacks the means
    // to look that hash up, rather than the data that the call then reads.
    const lacking = reports.map(({ id, isDenial, errorKind }) => {
      const reporter = this.#deps.masters.sources().find((node) => node.id === id)?.client
      const dropsSideChains = reporter?.profile?.sideChains === 'dropped'
      return {
        reporter,
        read: isDenial && need.named ? lookupOf(need) : need,
        hasPruned: !isDenial,
        mayHaveDropped: mayBeSideChain && dropsSideChains && errorKind === 'unknownBlock',
      }
    })

    return nodes.flatMap((node) => {
      const { id, client } = node
      const keepsLessThanPruned = lacking.some(
        ({ reporter, read, hasPruned }) => hasPruned && keepsMore(reporter, client, read),
      )
      if (keepsLessThanPruned) return []

      // A longer history counts for as long as the node's master is listed, because an indexer may skip blocks
      // that it is told are pruned. Side chains count only while the node is expected back, because otherwise
      // every unknown hash would have to be retried forever.
      const isDeparted = departed.some((one) => one.id === id)
      const mayKeepSideChains = isDeparted && (client?.profile?.sideChains ?? 'dropped') !== 'dropped'
      const keepsMoreThanAll = lacking.every(
        ({ reporter, read, mayHaveDropped }) =>
          (mayHaveDropped && mayKeepSideChains) ||
          keepsMore(client, reporter, isDeparted ? upToHeadOf(client, read) : read),
      )
      if (!keepsMoreThanAll) return node
      return { ...node, hasMore: need.range ? 'surely' : 'perhaps' }
    })
  }

  /** Sends a call to the node of one master, and classifies the response for the planner. */
  async #askNode(link: Link, call: ForwardRequest, limits: CallLimits): Promise<Reply<ForwardResponse>> {
    const { method, params, head, mayStream } = call
    const { explain } = limits.caller
    explain?.(`forwarded ${method} to the node of ${link.member.name}`)

    const floor = this.#floorOf(link, call)
    const history = historyOf(call)
    const finalized = history && finalizedFor(link, history)
    const countsLogs = method === 'eth_getLogs' || undefined
    const cause = causeAt(link, call, limits)
    const body = encodeCall(method, params, { ...call, finalized, countsLogs, cause })
    const { kind, value: response } = await requestMaster(link, body, {
      ...limits,
      mayStream,
      clock: this.#deps.clock,
    })

    if (kind === 'lost') return this.#afterLoss(call, limits)
    if (response?.isShared) explain?.("from the master's history cache")

    if (response === undefined)
      return kind === 'left' ? offChainReply(link, head, retryError('client_on_other_chain')) : { kind }

    if (response.kind === 'result') this.#deps.masters.noteMethod(link, method, 'offered')
    else if (response.errorKind === 'unsupported') this.#deps.masters.noteMethod(link, method, 'unsupported')

    // Try again later if the node has rewound below the head that the call needs.
    if (hasRewound(link, response, floor)) return { kind: 'deferred' }

    // Turn null into "unknown block" if the block is known to exist (`held`). reth and Besu return null for a
    // block that they lack.
    const value = call.held && response.json === 'null' ? UNKNOWN_BLOCK : response

    // Check for the errors which mean that a reorg has removed the call's block from the node's chain, or
    // that the node has moved past it (`leftIf`).
    const hasLeftBlock = call.leftIf?.includes(value.errorKind)
    if (hasLeftBlock) return offChainReply(link, head, retryError('client_left_block'))
    return { kind: outcomeOf(call, value), value }
  }

  /**
   * Returns the lowest head at which a node may serve a call. A read of `pending` needs the served head, and
   * the node may have rewound below that since its last status. A dev node is exempt, because its user has
   * asked for the rewind.
   */
  #floorOf({ member }: Link, call: ForwardRequest): number {
    return !member.isDevNode && needOf(call).isPending ? this.#deps.masters.served : 0
  }

  /** Returns the outcome of a lost call. A heavy read ends with an error, so that it is not sent to another node. */
  #afterLoss(call: ForwardRequest, { untilMs }: CallLimits): Reply<ForwardResponse> {
    if (!methodOf(call.method)?.repeatable || !isHeavy(call)) return { kind: 'lost' }
    return {
      kind: 'answer',
      value: this.#deps.clock.nowMs() < untilMs ? HEAVY_CALL_LOST : gatewayError(TIMED_OUT),
    }
  }
}

/**
 * Builds the reply for a node that is not on the chain of a call's `head`. Usually a reorg is the cause, and
 * the outcome `left` makes the request wait for the next head. No reorg goes below the finalized block,
 * however. A node below it is syncing, which takes longer than a request may wait, so it counts as having
 * refused the call.
 */
function offChainReply(link: Link, head: ForwardRequest['head'], error: RpcError): Reply<ForwardResponse> {
  const { number = Infinity } = clientOf(link) ?? {}
  const mayBeReorg = head !== undefined && number >= head.finalized.number
  return { kind: mayBeReorg ? 'left' : 'refused', left: headId(head), value: gatewayError(error) }
}

/**
 * Counts a request to a node, and returns its cause if it is an extra request, whose rate the master limits.
 * Besides those that already have a `cause`, a request is extra if its batch has already sent this node as
 * many requests as it has calls (`ownCalls`).
 */
function causeAt(link: Link, { cause }: ForwardRequest, { ownCalls }: CallLimits): ForwardRequest['cause'] {
  // Exempt a dev node, because every state read is compared with it, and a test suite must not wait for a
  // budget.
  if (link.member.isDevNode) return undefined
  return cause ?? (ownCalls?.take(link) ? undefined : 'check')
}

/**
 * Returns true if a node has responded at a head below `floor` on its own chain. A response from another
 * branch does not count, because the gateway detects that later, and then sends the call again (hold.ts).
 */
function hasRewound(link: Link, { clientHead }: ForwardResponse, floor: number): boolean {
  const chain = clientOf(link)?.chain
  if (chain === undefined || clientHead === undefined) return false
  return clientHead.number < floor && hasBlock(chain, clientHead) !== false
}

/**
 * Classifies a node's response for the planner. An `answer` ends the call, and after `lacks` the next source
 * is tried. A `tentative` "not found" is returned unless a replica or another node has something better. A
 * `partial` response counts only if all nodes agree.
 */
function outcomeOf(call: ForwardRequest, response: ForwardResponse): Outcome['kind'] {
  const { method } = call
  const { errorKind } = response

  // Try the next source if this node does not support the method, or if its master has refused the call
  // because the node cannot limit its work (`unbounded`). Count a failed lookup of a transaction as partial,
  // because only the other nodes can tell whether it exists.
  const lacks = hasTrait(method, 'lookup') ? 'partial' : 'lacks'
  if (errorKind === 'unsupported' || errorKind === 'unbounded') return lacks

  // Accept any response to a call with side effects, because the node has run it.
  if (methodOf(method)?.repeatable !== true) return 'answer'

  if (response.isIncomplete) return 'partial'
  if (isMissingData(errorKind)) return lacks
  if (hasTrait(method, 'lookup')) return isAbsent(response) ? 'tentative' : 'answer'

  // Accept any other response, unless it is a "not found" for something that may be older than the replicas'
  // blocks. `chainFrom` is the oldest block that a replica has searched in vain for the call's hash, so
  // nothing is older if it is 0. `held` means that the call names a block of the served chain.
  const mayBeOlder = !call.held && (call.chainFrom ?? 0) > 0 && isNotFound(method, response)
  if (!mayBeOlder) return 'answer'

  // If the call names a hash, that "not found" is tentative, because the node may no longer index that
  // transaction, or may have pruned that block. The exception is a block hash whose response is known to be
  // about finalized blocks (`isHistory`).
  const { named } = needOf(call)
  if (named === undefined) return 'answer'
  return named.by === 'transaction' || !response.isHistory ? 'tentative' : 'answer'
}

/**
 * Returns the reply of a node without the served head if it is valid all the same. Otherwise returns
 * `uninformed`, so that the node is asked again once it has that head.
 */
function checkLaggingReply(
  reply: Reply<ForwardResponse>,
  call: ForwardRequest,
  node: NodeSource,
): Reply<ForwardResponse> {
  const { kind, value, left } = reply
  // `left` is valid only from a node that counts as ready without the served head, because it has had a reorg.
  // Any other node may just not have reached that head. A reply without a response claims nothing.
  const isValid =
    kind === 'left' ? node.state === 'ready' : !value || couldKnow(node.client, call, { kind, value })
  if (isValid) return reply

  value?.streamed?.stream.cancel()
  return { kind: 'uninformed', left, value: gatewayError(retryError('client_on_other_chain')) }
}

/**
 * Returns true if the response of a lagging node does not depend on the blocks that it lacks. That holds for
 * a refusal of the method, and for an answer about blocks that the call names. It does not hold for a
 * response that depends on the node's head. "Not found" for a hash counts only if the node and a replica
 * together have searched the whole chain for it.
 */
function couldKnow(
  client: ClientStatus | undefined,
  call: ForwardRequest,
  { kind, value: response }: Outcome & { readonly value: ForwardResponse },
): boolean {
  const { errorKind } = response
  const isRefusal = errorKind === 'unsupported' || errorKind === 'unbounded'
  const isFromGateway = response.isOwn
  if (isRefusal || isFromGateway) return true

  const dependsOnNodeHead = response.clientHead !== undefined
  if (dependsOnNodeHead) return false

  // Trust an answer, except a pending transaction, because that may be in a block that the node lacks.
  const isInPool = hasTrait(call.method, 'lookup') && response.json.includes('"blockNumber":null')
  if (kind === 'answer' && !isInPool) return true

  // Of the remaining responses, only "not found" for a hash can count, and not if the hash is known to be in a
  // served block (`blockNumber`).
  const { head, blockNumber, chainFrom = Infinity } = call
  const read = needOf(call)
  const isDenial = isInPool || kind === 'tentative' || errorKind === 'unknownBlock'
  if (!isDenial || read.named === undefined || blockNumber !== undefined) return false

  // A replica has searched the blocks from `chainFrom` on for the hash, so the node must have searched all
  // earlier ones, back to genesis. Only the finalized blocks that it has reached count, because it may be on
  // another branch above them.
  const lastFinalized = Math.min(client?.number ?? 0, head?.finalized.number ?? 0)
  return lastFinalized + 1 >= chainFrom && oldestAt(client, lookupOf(read)) === 0
}

/** A node's response that it lacks the data or the method. */
interface Report {
  readonly id: unknown
  readonly errorKind: ForwardResponse['errorKind']
  /** True if the node has reported that the data does not exist, rather than that it has pruned it. */
  readonly isDenial: boolean
}

/** Returns the report of an attempt at a node, or undefined if the attempt has had another outcome. */
function reportOf({ source: { id, tier }, outcome: { kind, value } }: Sent<unknown>): Report | undefined {
  const { errorKind } = (value ?? {}) as Partial<ForwardResponse>
  const isReport = tier === 'node' && (kind === 'tentative' || kind === 'lacks' || kind === 'partial')
  if (!isReport || errorKind === 'unbounded') return undefined

  const isDenial = kind === 'tentative' || errorKind === 'unknownBlock'
  return { id, errorKind, isDenial }
}

/** Cuts a read off at the last known head of a departed node, which gets the later blocks when it returns. */
function upToHeadOf(client: ClientStatus | undefined, read: Read): Read {
  const { range } = read
  if (range === undefined || client === undefined) return read
  return { ...read, range: { ...range, to: Math.min(range.to, client.number) } }
}

/**
 * Returns the most specific response of the nodes that lack what a call reads. The order is: "pruned state",
 * "not found", another error about missing data, a partial result, and any other refusal.
 */
export function bestReport(
  attempts: readonly Sent<ForwardResponse | ResponseItem>[],
): ForwardResponse | undefined {
  const responses = (kind: Outcome['kind']) =>
    attempts.flatMap(({ outcome }) => {
      const { value } = outcome
      return outcome.kind === kind && value && isForwarded(value) ? value : []
    })

  // Prefer "pruned state" to "not found", because that node has found the hash which another one does not know.
  const prunedState = responses('lacks').find(({ errorKind }) => errorKind === 'prunedState')
  // Prefer an error about missing data to a partial result, which would hide the gap.
  const missingData = responses('lacks').find(({ errorKind }) => isMissingData(errorKind))
  return (
    prunedState ??
    responses('tentative')[0] ??
    missingData ??
    responses('partial')[0] ??
    responses('lacks')[0]
  )
}
