/**
 * Submits a raw transaction. For each sender, one node *decides* whether a transaction is accepted, so that
 * two transactions with one nonce are never both accepted. The other nodes get the transaction afterwards,
 * because any of them may build the next block.
 *
 * Every gateway ranks the nodes in the same way, by rendezvous hashing of the sender, and the *planner*
 * (routing/plan.ts), which schedules a request's attempts, tries them in that order. An acceptance, or a
 * rejection because of the nonce, is final. After any other rejection, or a second without a response, the
 * next node decides. A node that lacks the served head gets a transaction only if its nonce and cost are
 * valid at the served head (served-account.ts), and is ranked last if it stays behind.
 *
 * A node must know the sender's pending transactions before it decides, so it first gets those that it has
 * missed. Only the gateway that accepted them can send them, so a node that returns from an outage is also
 * ranked last for a few seconds, while all gateways rebroadcast.
 *
 * If a caller sends a transaction twice, it gets the node's error. Duplicates also arise within one request,
 * by a retry or by gossip between the nodes, and those count as accepted.
 */
import { LRUCache } from 'lru-cache'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Link } from '#cluster/link/client.ts'
import type { Caller } from '#cluster/link/requests.ts'
import {
  requestMaster,
  encodeCall,
  type ForwardResponse,
  gatewayError,
} from '#gateway/forward/master-request.ts'
import { type MasterSelector, type NodeSource, slowAfterMs } from '#gateway/forward/master-selector.ts'
import { rankFor } from '#gateway/forward/rendezvous.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { Endpoint } from '#gateway/forward/endpoint.ts'
import type { InternalReader } from '#gateway/forward/internal-reads.ts'
import { isIndependentOfHead } from '#ethereum/rpc/dialect/client-errors.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import type { SentTransaction } from '#cluster/link/codec/sent-transactions.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import {
  answerOf,
  type CallLimits,
  type Reply,
  type RouteLoop,
  type Sent,
  type Server,
} from '#gateway/routing/route-loop.ts'
import { DeliveryOrder } from './delivery-order.ts'
import { transactionHash } from './raw-transaction.ts'
import { checkAtServedHead } from './served-account.ts'
import type { PendingEntry, Tracking } from './tracker.ts'

const SEND = 'eth_sendRawTransaction'
/** How long a node may take to decide before the next one does. */
const DECISION_MS = 1_000
/** How long a node keeps its rank after it has fallen behind the served head (5 s). */
const RANK_KEPT_MS = gatewayLimits.outageWaitMaxMs.value
/** How long a node that has returned is ranked last, while all gateways rebroadcast (rebroadcast.ts). */
const RETURN_MS = 5_000
/**
 * The number of transactions whose deliveries are remembered. Each rebroadcast renews its entry, so mined
 * transactions are evicted first.
 */
const DELIVERED_MAX = 16_384
/** Rejections that reflect one node's pool or settings rather than the transaction itself. */
const CLIENT_SPECIFIC: readonly ForwardResponse['errorKind'][] = ['poolPolicy', 'unsupported']

export const RELAYS_UNREACHABLE = gatewayError(retryError('no_relay'))
const UNSIGNED = gatewayError({ code: CODE.invalidParams, message: 'not a signed transaction' })
const NO_RELAY = gatewayError({
  code: CODE.server,
  message: 'this gateway has no private relay (--private-relays): the transaction was not sent',
})

interface Submitted extends ForwardResponse {
  /**
   * Set if a node has received the transaction without responding, so that this very request may have used
   * the nonce.
   */
  readonly mayBeSent?: boolean
}

/** Submits a transaction. Resolves to undefined if no master is available or the outcome is unknown. */
export type Submit = (params: unknown, untilMs: number, sender: Sender) => Promise<Submitted | undefined>

/** The details of one submission, apart from its parameters. */
export interface Sender extends Pick<Caller, 'callerKey' | 'explain'> {
  /** Identifies the transactions that each server must receive in order. */
  readonly batch: object
  /**
   * The hash, sender and nonce, which masters record for polls of the receipt. Undefined if the bytes are not
   * a transaction.
   */
  readonly transaction: SentTransaction | undefined
  /**
   * Set to 0 if a caller will see a rejection. The rejection then comes with the node's head, and is delayed
   * until the gateway serves that head.
   */
  readonly reportHeadFrom?: number
  /** Default: `eth_sendRawTransaction`. */
  readonly method?: string | undefined
  /** Set if `already known` always counts as an acceptance. */
  readonly isIdempotent?: boolean | undefined
  /** Set if a served block has the transaction, so that a node without that block may get it unchecked. */
  readonly isIncluded?: true
}

interface SubmitDeps extends Pick<Tracking, 'tracker' | 'sync'> {
  readonly masters: MasterSelector
  readonly loop: RouteLoop
  readonly reader: InternalReader
  readonly clock: Clock
}

/**
 * Creates a `Submit` that waits for a master to recover if no node has received the transaction. If a node
 * went down instead of responding, it gets the transaction only once more, because that may have been the cause.
 */
export function createSubmit(deps: SubmitDeps): Submit {
  const shared = {
    ...deps,
    order: new DeliveryOrder<Link>(),
    delivered: new LRUCache<string, Map<string, Delivery>>({ max: DELIVERED_MAX }),
    overdue: new WeakMap<object, Set<unknown>>(),
    respondedMs: new WeakMap<Link, number>(),
  }
  return (params, untilMs, sender) => new Submission({ params, untilMs, sender }, shared).run()
}

/** The record of a transaction's delivery to one node. */
interface Delivery {
  /** When the node last responded to the transaction, even with a rejection. */
  readonly atMs: number
  /**
   * The handshake of the link over which it was accepted. An acceptance over an earlier link proves nothing, because
   * the master may have restarted since, and its node with it.
   */
  readonly acceptedBy: Link['member'] | undefined
}

interface SubmissionDeps extends SubmitDeps {
  readonly order: DeliveryOrder<Link>
  /** The deliveries by transaction hash, and then by the name of the master. */
  readonly delivered: LRUCache<string, Map<string, Delivery>>
  /**
   * For each batch, the nodes that have not decided in time on one of its transactions. They are ranked lower
   * for the rest of that batch.
   */
  readonly overdue: WeakMap<object, Set<unknown>>
  /** When each node last responded to a transaction. */
  readonly respondedMs: WeakMap<Link, number>
}

/** One submission of a transaction to the nodes. */
class Submission {
  readonly #params: unknown
  readonly #sender: Sender
  /**
   * The limits of the requests to masters. Their signal is never aborted, so that every master receives the
   * transaction even if the caller disconnects.
   */
  readonly #limits: CallLimits
  readonly #deps: SubmissionDeps

  readonly #attempts: Sent<ForwardResponse>[] = []
  /** The masters whose nodes have responded, or may still do so. */
  readonly #asked = new Set<Link>()
  readonly #inFlight = new Map<Link, Promise<unknown>>()
  /** The names of the masters whose responses were lost. */
  readonly #lost = new Set<string>()

  constructor(
    { params, untilMs, sender }: { params: unknown; untilMs: number; sender: Sender },
    deps: SubmissionDeps,
  ) {
    this.#params = params
    this.#sender = sender
    this.#limits = { untilMs, caller: { signal: new AbortController().signal, callerKey: sender.callerKey } }
    this.#deps = deps
  }

  /**
   * Lets the nodes decide in turn, and passes an accepted transaction on to the other nodes. Resolves to:
   * - the decision, if a node has made a final one;
   * - undefined, if there is none but a node may have accepted the transaction without responding;
   * - otherwise the most informative rejection, or undefined if no node has responded.
   */
  async run(): Promise<Submitted | undefined> {
    const { loop, order, overdue, sync } = this.#deps
    const { batch } = this.#sender
    const attempts = this.#attempts

    // Update the list of accepted transactions first, because another process of this gateway may just have
    // accepted one of the sender's.
    if (sync !== undefined && this.#decidesFor() !== undefined) await sync()

    const end = await loop.run({
      limits: this.#limits,
      attempts,
      view: () => ({ sources: this.#deciders() }),
    })
    const mayBeSent = this.#mayBeSent()
    const decision = answerOf(end)
    if (decision !== undefined && (decision.kind === 'result' || isKnown(decision)))
      await this.#deliverToOthers()

    // Make the batch's next transaction wait for the requests in flight, so that each node gets them in order.
    for (const [link, request] of this.#inFlight) order.precede(batch, link, request)

    // Rank a node lower for the rest of the batch if it has still not responded although a later node was asked.
    for (const { source, outcome } of attempts.slice(0, -1))
      if (outcome.kind === 'inFlight') overdue.set(batch, (overdue.get(batch) ?? new Set()).add(source.id))

    if (decision !== undefined) return { ...decision, mayBeSent: mayBeSent && !decision.isDuplicate }

    // Return a rejection only if no node can have accepted the transaction. A caller that receives one may sign another
    // transaction, and must not find this one in a block later.
    return mayBeSent ? undefined : best(attempts.map(({ outcome }) => outcome.value))
  }

  /** Returns true if a node may have accepted the transaction although its response has not arrived. */
  #mayBeSent(): boolean {
    return this.#inFlight.size > 0 || this.#lost.size > 0
  }

  /**
   * Returns the sender's address if a node has to decide on this transaction. Returns undefined for a
   * rebroadcast, for a transaction that is already included, and for one whose sender is unknown.
   */
  #decidesFor(): string | undefined {
    const { transaction, isIncluded } = this.#sender
    return transaction?.isRebroadcast || isIncluded ? undefined : transaction?.senderNonce?.from
  }

  /**
   * Lists the nodes as sources for the planner, in the order in which they decide. The planner calls this
   * again as the attempts progress. An attempt with the outcome `lacks` is a rejection that is not final (see
   * `#ask`).
   */
  #deciders(): Server<ForwardResponse>[] {
    const { clock } = this.#deps
    const ranked = this.#rankNodes()
    const isRejected = this.#attempts.some(({ outcome }) => outcome.kind === 'lacks')
    const isInFlight = (id: unknown): boolean =>
      this.#attempts.some(({ source, outcome }) => source.id === id && outcome.kind === 'inFlight')

    const deciders: Server<ForwardResponse>[] = []
    for (const [i, node] of ranked.entries()) {
      // After a rejection, skip a node that lacks the served head, because its state is older than that of the node
      // which has rejected the transaction. Keep it if it is about to catch up, or already has the transaction.
      const { link, id } = node
      const isOutdated = node.lacksHead && isRejected && clock.nowMs() >= (node.catchesUpByMs ?? 0)
      if (isOutdated && !isInFlight(id)) continue

      // The node gets the transaction once the nodes ranked before it, and those that already have it, have
      // had their time to decide. `hedgeAfterMs: 0` keeps the planner from adding a wait of its own.
      const awaited = ranked.filter((other, at) => at <= i || isInFlight(other.id))
      const notBeforeMs = Math.max(...awaited.map((other) => this.#decidesByMs(other)))
      const send: Server<ForwardResponse>['send'] =
        link && (({ caller }) => this.#decide(link, node, caller.signal))
      deciders.push({ ...node, notBeforeMs, hedgeAfterMs: 0, send })
    }
    return deciders
  }

  /**
   * Ranks the nodes for the sender, and moves those to the end that have just returned, were too slow, or stay
   * behind.
   */
  #rankNodes(): NodeSource[] {
    const { masters, overdue, clock } = this.#deps
    const { batch, transaction } = this.#sender

    // Gateways do not all learn of a block at once, so a node without the served head keeps its rank for
    // `RANK_KEPT_MS`, by when it is behind for all of them. That is safe only for a transaction whose nonce
    // the gateway can check. For any other, the node keeps its rank only while it is expected to catch up.
    const staysBehind = ({ lacksHead, sinceMs, catchesUpByMs = sinceMs }: NodeSource) =>
      lacksHead && clock.nowMs() >= (transaction?.senderNonce ? sinceMs + RANK_KEPT_MS : catchesUpByMs)
    const penaltyOf = (node: NodeSource): number => {
      if (staysBehind(node)) return 3
      if (overdue.get(batch)?.has(node.id)) return 2

      // Prefer the time of return that the node's master reports (`upSinceMs`), on which all gateways agree, to
      // the one that this gateway has observed.
      const hasJustReturned = clock.nowMs() < (node.upSinceMs ?? node.returnedMs ?? -Infinity) + RETURN_MS
      return hasJustReturned ? 1 : 0
    }

    const from = transaction?.senderNonce?.from ?? ''
    const nodes = rankFor(from, masters.sources(undefined, masters.head))
    return nodes.toSorted((a, b) => penaltyOf(a) - penaltyOf(b))
  }

  /**
   * Returns until when the nodes that are ranked after this one must wait for its decision:
   * - If it has not been asked, until it is expected to have caught up. That is no wait for a node that is
   * ready.
   * - If its attempt has ended, not at all.
   * - If its attempt is in flight, for `DECISION_MS`.
   */
  #decidesByMs({ id, link, catchesUpByMs = -Infinity }: NodeSource): number {
    const last = this.#attempts.findLast(({ source }) => source.id === id)
    if (last === undefined) return catchesUpByMs
    if (last.outcome.kind !== 'inFlight') return -Infinity

    // Count from the node's last response to any transaction, so that one which is working through a queue
    // keeps its rank.
    const respondedMs = (link && this.#deps.respondedMs.get(link)) ?? -Infinity
    return Math.max(last.sentMs, respondedMs) + DECISION_MS
  }

  /**
   * Lets a node decide, after sending it the sender's transactions that it has missed. If it does not respond to those,
   * the attempt is deferred, unless no other node is left to ask.
   *
   * @param decided aborted once the submission has ended, as after another node's decision
   */
  async #decide(link: Link, node: NodeSource, decided: AbortSignal): Promise<Reply<ForwardResponse>> {
    const { masters } = this.#deps
    const missed = this.#missedBy(link, node)
    if (missed.length > 0) {
      const isComplete = await this.#deliverMissed(link, missed)
      const isUnasked = ({ address }: Link) => !this.#attempts.some(({ source }) => source.id === address)
      if (decided.aborted || (!isComplete && masters.current().some(isUnasked))) return { kind: 'deferred' }
    }

    if (masters.hasHead(link) || link.member.isDevNode || this.#sender.isIncluded) return this.#ask(link)
    return this.#askWithoutHead(link, node, decided)
  }

  /** Lists the sender's public transactions to which a node has not responded since it returned, by nonce. */
  #missedBy({ member }: Link, { returnedMs = -Infinity }: NodeSource): PendingEntry[] {
    const { tracker, delivered } = this.#deps
    const from = this.#decidesFor()
    if (from === undefined) return []

    const isMissed = ({ hash, lane }: PendingEntry): boolean => {
      const delivery = delivered.peek(hash)?.get(member.name)
      return lane === 'public' && (delivery === undefined || delivery.atMs < returnedMs)
    }
    const missed = tracker.pendingFrom(from).filter(isMissed)
    return missed.sort((a, b) => (a.senderNonce?.nonce ?? 0) - (b.senderNonce?.nonce ?? 0))
  }

  /**
   * Rebroadcasts transactions to one node, and returns true if it has responded to all of them within
   * `DECISION_MS`. Its master skips those that the node has already received.
   */
  async #deliverMissed(link: Link, missed: readonly PendingEntry[]): Promise<boolean> {
    const { tracker, clock } = this.#deps
    const untilMs = Math.min(this.#limits.untilMs, clock.nowMs() + DECISION_MS)
    this.#sender.explain?.(`sent earlier transactions to the node of ${link.member.name}`)

    for (const one of missed) {
      const { hash, senderNonce, raw, callerKey } = one
      // Skip a transaction that its sender or a block has replaced in the meantime.
      if (tracker.find(hash, callerKey) !== one) continue

      const transaction = { hash, senderNonce, isRebroadcast: true } as const
      const { value } = await this.#request(link, { method: SEND, params: [raw], transaction }, untilMs)
      if (value === undefined) return false
    }
    return true
  }

  /**
   * Sends the transaction to a node. The outcome is `answer` if the response is final, and `lacks` if the next
   * node decides.
   */
  async #ask(link: Link): Promise<Reply<ForwardResponse>> {
    const isRetry = this.#lost.has(link.member.name)
    const { kind, value: response } = await this.#deliver(link)
    if (response === undefined) return { kind }

    const value = this.#acceptOwnDuplicate(response, isRetry)

    // Treat a conflict with another transaction in the pool as final only if no other node may have accepted
    // this one.
    const isFinalConflict = value.errorKind === 'poolConflict' && !this.#mayBeSent()
    const isFinal = value.kind === 'result' || isKnown(value) || isNonceUsed(value) || isFinalConflict
    return { kind: isFinal ? 'answer' : 'lacks', value }
  }

  /**
   * Turns an `already known` rejection into an acceptance if this submission may have caused it, or if the
   * submission is idempotent. A master sets `isDuplicate` on a rejection if an earlier request has delivered
   * the transaction to its node.
   *
   * @param isRetry true if this submission has sent the transaction to that node before, and lost the response
   */
  #acceptOwnDuplicate(response: ForwardResponse, isRetry: boolean): ForwardResponse {
    // On a retry, the earlier request was this submission's own, so the caller has not sent a duplicate.
    if (isRetry) return knownIsAccepted({ ...response, isDuplicate: undefined }, this.#params)

    // If no request has delivered the transaction to this node, it may have come by gossip from a node that
    // this submission has asked, and that has not responded.
    const mayBeOwnGossip = this.#mayBeSent() && !response.isDuplicate
    return mayBeOwnGossip || this.#sender.isIdempotent ? knownIsAccepted(response, this.#params) : response
  }

  /**
   * Sends the transaction to a node that lacks the served head, after checking it against the account at that
   * head.
   *
   * A used nonce is rejected without asking the node. The outcome is `uninformed` if the node's response
   * might differ at the served head, and the node is then asked again once it has that head.
   */
  async #askWithoutHead(
    link: Link,
    { lacksHead: isBehind, client }: NodeSource,
    decided: AbortSignal,
  ): Promise<Reply<ForwardResponse>> {
    const { reader, clock } = this.#deps
    const isTransaction = this.#sender.transaction !== undefined
    const number = client?.number ?? 0

    const checked = await checkAtServedHead(this.#params, number, { reader, clock, limits: this.#limits })
    if (decided.aborted) return { kind: 'deferred' }
    if (checked.rejection !== undefined) return { kind: 'answer', value: checked.rejection }

    // Let the node decide if it is not behind. It then lacks the served head because it has moved to another
    // block, which the gateway is about to serve.
    if (!isBehind) return this.#ask(link)

    // A node that is behind might accept what is invalid at the served head, so send it only a transaction
    // that has passed the check. Bytes that are no transaction need no check.
    if (isTransaction && !checked.isAllowed) return { kind: 'uninformed' }

    const { kind, value } = await this.#ask(link)
    if (value === undefined) return { kind }

    // Use the response only if it would be the same at the served head. That holds if it is about the node's pool. For
    // an invalid transaction, the node must have reached the finalized block, because validity changes with forks.
    const isAboutPool = value.kind === 'result' || isKnown(value) || value.errorKind === 'poolConflict'
    const hasCurrentRules = !isTransaction || number >= checked.finalizedNumber
    const isReliable = isAboutPool || (hasCurrentRules && isIndependentOfHead(JSON.parse(value.json)))
    return isReliable ? { kind, value: { ...value, clientHead: undefined } } : { kind: 'uninformed' }
  }

  /**
   * Sends an accepted transaction to the remaining nodes.
   *
   * It waits briefly for the master that serves the caller's reads of `pending`, because a caller that has
   * the hash must find the transaction counted there. If that master is slow, a batch waits for it only once.
   */
  async #deliverToOthers(): Promise<void> {
    const { masters, order, clock } = this.#deps
    const [first] = masters.atHead(this.#sender.callerKey)
    const others = masters.alive().filter((link) => !this.#asked.has(link))
    const isAwaited =
      first !== undefined && others.includes(first) && !order.isBehind(this.#sender.batch, first)

    const requests = others.map((link) => this.#deliver(link))
    if (!isAwaited) return

    const { promise, resolve } = Promise.withResolvers<void>()
    const timer = clock.after(slowAfterMs([first]), resolve)
    await Promise.race([promise, requests[others.indexOf(first)]])
    timer.cancel()
  }

  /** Sends the transaction to a master, after the earlier transactions of its batch, and tracks the request. */
  #deliver(link: Link): Promise<Reply<ForwardResponse>> {
    const { explain, batch, reportHeadFrom, transaction, method = SEND } = this.#sender
    const { name } = link.member
    const call = { method, params: this.#params, transaction, reportHeadFrom }
    explain?.(`sent to the node of ${name}`)

    const request = this.#deps.order
      .send(batch, link, () => this.#request(link, call, this.#limits.untilMs))
      .then((reply) => {
        this.#inFlight.delete(link)
        if (reply.kind === 'lost') this.#lost.add(name)
        return reply
      })
    this.#asked.add(link)
    this.#inFlight.set(link, request)
    return request
  }

  /** Sends a transaction to one master, and records the response of its node. */
  async #request(link: Link, call: SendCall, untilMs: number): Promise<Reply<ForwardResponse>> {
    const { delivered, respondedMs, clock } = this.#deps
    const { method, params, transaction, reportHeadFrom } = call
    const { name } = link.member
    const deliveries = () => delivered.get(transaction?.hash ?? '') ?? new Map<string, Delivery>()
    const wasAccepted = (): boolean => deliveries().get(name)?.acceptedBy === link.member

    // Mark a repeat after a lost response as a `check`, an extra request whose rate the master limits.
    const body = encodeCall(method, params, {
      reportHeadFrom,
      cause: this.#lost.has(name) ? 'check' : undefined,
      transaction: transaction && { ...transaction, wasDelivered: wasAccepted() },
    })
    const reply = await requestMaster(link, body, { ...this.#limits, untilMs, clock, isTransaction: true })
    const { value } = reply
    if (value === undefined) return reply

    const isAccepted = wasAccepted() || value.kind === 'result' || isKnown(value)
    const delivery = { atMs: clock.nowMs(), acceptedBy: isAccepted ? link.member : undefined }
    respondedMs.set(link, delivery.atMs)

    // Do not record a caller's transaction that no node has accepted, or a flood of them would evict the
    // pending ones.
    const isPending = isAccepted || transaction?.isRebroadcast || deliveries().size > 0
    if (transaction !== undefined && isPending)
      delivered.set(transaction.hash, deliveries().set(name, delivery))
    return reply
  }
}

interface SendCall extends Pick<Sender, 'transaction'> {
  readonly method: string
  readonly params: unknown
  readonly reportHeadFrom?: number | undefined
}

/**
 * Returns a `Submit` that sends a raw transaction to all private relays and never to a master. The first
 * acceptance is the response.
 *
 * @param clientHead returns the highest head of the nodes. A rejection is delayed until that block is served,
 * unless the relay reports its own head.
 * @param record passes the hash, sender and nonce to the masters, which cannot reconstruct the transaction
 * from them
 */
export function createPrivateSubmit(
  relays: readonly Endpoint[],
  clientHead: (limits: CallLimits) => Promise<BlockRef | undefined>,
  record: (transaction: SentTransaction, limits: CallLimits) => Promise<void>,
): Submit {
  const order = new DeliveryOrder<Endpoint>()
  return async (
    params,
    untilMs,
    { callerKey, explain, batch, reportHeadFrom: from, transaction, isIdempotent, method = SEND },
  ) => {
    if (relays.length === 0) return NO_RELAY
    if (transaction === undefined) return UNSIGNED

    explain?.(`sent to ${relays.length} private relays`)
    const accepted = Promise.withResolvers<ForwardResponse>()
    const hash = JSON.stringify(transaction.hash)
    const limits = { untilMs, caller: { signal: new AbortController().signal, callerKey } }

    // Record the transaction at the masters only if its sender is known. Otherwise they would look it up by its hash,
    // which their nodes must not see.
    const recorded = transaction.senderNonce && record(transaction, limits)

    // Send it to all relays, and wait for the first acceptance or else for all responses. An acceptance with
    // another hash counts as no response.
    const requests = relays.map((relay) =>
      order.send(batch, relay, () => relay.request(method, params, limits)),
    )
    const responses = requests.map(async (request) => {
      const response = await request
      const reply = response && isIdempotent ? knownIsAccepted(response, params) : response
      if (reply?.kind !== 'result') return reply
      if (reply.json.toLowerCase() !== hash) return undefined
      accepted.resolve(reply)
      return reply
    })
    const all = await Promise.race([accepted.promise.then((reply) => [reply]), Promise.all(responses)])

    for (const [i, relay] of relays.entries()) order.precede(batch, relay, requests[i] as Promise<unknown>)
    await recorded

    // If a relay's response was lost, count another relay's `already known` as an acceptance, because the
    // first relay may have passed the transaction on to it.
    const bestResponse = best(all) ?? RELAYS_UNREACHABLE
    const haveAllResponded = all.every(Boolean)
    const response = haveAllResponded ? bestResponse : knownIsAccepted(bestResponse, params)

    // Return the response as it is, unless it is a relay's rejection and the sender has asked for a head with it.
    const relay = relays[all.indexOf(response)]
    if (response.kind === 'result' || relay === undefined || from === undefined) return response

    // Add the relay's head to a rejection. Many relays serve no blocks, and the nodes' head is then the best estimate.
    const withHead = await relay.withHead({ method, params, from }, response, limits)
    return withHead ?? { ...response, clientHead: await clientHead(limits) }
  }
}

/** Returns an acceptance if there is one, otherwise the most informative rejection. */
function best(responses: readonly (ForwardResponse | undefined)[]): ForwardResponse | undefined {
  const rank = (reply: ForwardResponse): number => {
    if (reply.kind === 'result') return 0
    if (isKnown(reply)) return 1
    if (isNonceUsed(reply)) return 2
    return CLIENT_SPECIFIC.includes(reply.errorKind) ? 4 : 3
  }
  return responses.filter((reply) => reply !== undefined).sort((a, b) => rank(a) - rank(b))[0]
}

/** Returns true for the rejection of a transaction that is in the pool already. */
export function isKnown({ errorKind }: ForwardResponse): boolean {
  return errorKind === 'alreadyKnown'
}

/** Returns true if a block includes this transaction, or another one with its nonce. */
function isNonceUsed({ errorKind }: ForwardResponse): boolean {
  return errorKind === 'nonceTooLow'
}

/** Returns the error message of a rejection, or undefined for an acceptance. */
export function errorMessageOf({ kind, json }: ForwardResponse): string | undefined {
  return kind === 'error' ? String(JSON.parse(json).message) : undefined
}

/** Turns an `already known` rejection into an acceptance, and returns any other response unchanged. */
function knownIsAccepted(reply: ForwardResponse, params: unknown): ForwardResponse {
  const hash = isKnown(reply) ? transactionHash(params) : undefined
  return hash === undefined ? reply : { kind: 'result', json: JSON.stringify(hash) }
}
