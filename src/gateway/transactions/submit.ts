/**
 * Submits a raw transaction. One node decides for each sender, so that two transactions with one nonce are never both
 * accepted. The others get the transaction afterwards, because any of them may build the next block (decision 81).
 *
 * Every gateway ranks the nodes in the same way, by rendezvous hashing of the sender, and the planner goes through them.
 * An acceptance or a verdict on the nonce is final. After another rejection, or a second's silence, the next node decides.
 * One without the served head gets a transaction only if that head allows it (served-account.ts), and comes last if it
 * stays behind.
 *
 * A node decides only once it has received the sender's pending transactions, so it first gets those that it has missed.
 * Only the gateway that accepted them can send them, so a node that returns also comes last for a few seconds.
 *
 * A caller's duplicate gets the node's error. Duplicates also arise within one request, by a retry or by gossip
 * between the nodes, and those count as accepted.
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
/** 5 s. */
const RANK_KEPT_MS = gatewayLimits.outageWaitMaxMs.value
/** How long a node that has returned comes last, while all gateways rebroadcast (rebroadcast.ts). */
const RETURN_MS = 5_000
/** Each rebroadcast renews its entry, so those of mined transactions are evicted first. */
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
  /** Set if a node has not responded, so that this very request may have used the nonce. */
  readonly mayBeSent?: boolean
}

/** Submits a transaction. Resolves to undefined if no master is available or the outcome is unknown. */
export type Submit = (params: unknown, untilMs: number, sender: Sender) => Promise<Submitted | undefined>

export interface Sender extends Pick<Caller, 'callerKey' | 'explain'> {
  /** Identifies the transactions that each server must receive in order. */
  readonly batch: object
  /** Masters record it for the polls of its receipt. Undefined if the bytes are not a transaction. */
  readonly transaction: SentTransaction | undefined
  /** Set to 0 if a caller will see a rejection. See `ForwardRequest.reportHeadFrom`. */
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
  const order = new DeliveryOrder<Link>()
  const delivered = new LRUCache<string, Map<string, Delivery>>({ max: DELIVERED_MAX })
  const overdue = new WeakMap<object, Set<unknown>>()
  const respondedMs = new WeakMap<Link, number>()
  return (params, untilMs, sender) =>
    new Submission({ params, untilMs, sender }, { ...deps, order, delivered, overdue, respondedMs }).run()
}

/** What a node has made of a transaction. */
interface Delivery {
  /** When it last responded to it, even with a rejection. */
  readonly atMs: number
  /**
   * The handshake of the link over which it was accepted. An acceptance over an earlier link proves nothing, because
   * the master may have restarted since, and its node with it.
   */
  readonly acceptedBy: Link['member'] | undefined
}

interface SubmissionDeps extends SubmitDeps {
  readonly order: DeliveryOrder<Link>
  /** The deliveries of each transaction, by the name of the master. */
  readonly delivered: LRUCache<string, Map<string, Delivery>>
  /** The nodes that have not decided in time on a transaction of each batch. They come last for the rest of it. */
  readonly overdue: WeakMap<object, Set<unknown>>
  /** When each node last responded to a transaction. */
  readonly respondedMs: WeakMap<Link, number>
}

class Submission {
  readonly #params: unknown
  readonly #sender: Sender
  /** Its signal is never aborted, so that every master receives the transaction even if the caller disconnects. */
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

  async run(): Promise<Submitted | undefined> {
    const { loop, order, overdue, sync } = this.#deps
    const { batch } = this.#sender
    const attempts = this.#attempts
    // Another process of this gateway may just have accepted a transaction of the sender.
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
    for (const [link, request] of this.#inFlight) order.precede(batch, link, request)
    for (const { source, outcome } of attempts.slice(0, -1))
      if (outcome.kind === 'inFlight') overdue.set(batch, (overdue.get(batch) ?? new Set()).add(source.id))
    if (decision !== undefined) return { ...decision, mayBeSent: mayBeSent && !decision.isDuplicate }
    // A caller that receives a rejection may sign another transaction, so it must not find this one in a block later.
    return mayBeSent ? undefined : best(attempts.map(({ outcome }) => outcome.value))
  }

  /** Returns true if a node may have accepted the transaction without saying so. */
  #mayBeSent(): boolean {
    return this.#inFlight.size > 0 || this.#lost.size > 0
  }

  /** Returns the sender, if a caller is waiting for the verdict of a pool on a transaction whose sender is known. */
  #decidesFor(): string | undefined {
    const { transaction, isIncluded } = this.#sender
    return transaction?.isRebroadcast || isIncluded ? undefined : transaction?.senderNonce?.from
  }

  /** Lists the nodes in the order in which they decide. */
  #deciders(): Server<ForwardResponse>[] {
    const { masters, overdue, respondedMs, clock } = this.#deps
    const { batch, transaction } = this.#sender
    // Gateways do not all learn of a block at once, so a node keeps its rank until it is behind for all of them.
    // That is safe only for a transaction whose nonce the gateway can check.
    const isOut = ({ lacksHead, sinceMs, catchesUpByMs = sinceMs }: NodeSource) =>
      lacksHead && clock.nowMs() >= (transaction?.senderNonce ? sinceMs + RANK_KEPT_MS : catchesUpByMs)
    const placeOf = (node: NodeSource): number => {
      if (isOut(node)) return 3
      if (overdue.get(batch)?.has(node.id)) return 2
      const hasJustReturned = clock.nowMs() < (node.upSinceMs ?? node.returnedMs ?? -Infinity) + RETURN_MS
      return Number(hasJustReturned)
    }
    const from = transaction?.senderNonce?.from ?? ''
    const ranked = rankFor(from, masters.sources(undefined, masters.head)).toSorted(
      (a, b) => placeOf(a) - placeOf(b),
    )
    /** Returns until when a node keeps the transaction from those after it. One that works through a queue is not silent. */
    const decidesByMs = ({ id, link, catchesUpByMs = -Infinity }: NodeSource): number => {
      const last = this.#attempts.findLast(({ source }) => source.id === id)
      if (last?.outcome.kind !== 'inFlight') return last === undefined ? catchesUpByMs : -Infinity
      return Math.max(last.sentMs, (link && respondedMs.get(link)) ?? -Infinity) + DECISION_MS
    }
    const isRejected = this.#attempts.some(({ outcome }) => outcome.kind === 'lacks')
    const isInFlight = (id: unknown): boolean =>
      this.#attempts.some(({ source, outcome }) => source.id === id && outcome.kind === 'inFlight')
    return ranked.flatMap((node, i): Server<ForwardResponse> | [] => {
      const { link, id } = node
      // A node at the head knows better, unless this one is about to be there too.
      if (node.lacksHead && isRejected && clock.nowMs() >= (node.catchesUpByMs ?? 0) && !isInFlight(id))
        return []
      const send: Server<ForwardResponse>['send'] =
        link && (({ caller }) => this.#decide(link, node, caller.signal))
      const before = ranked.filter((one, at) => at <= i || isInFlight(one.id))
      return { ...node, notBeforeMs: Math.max(...before.map(decidesByMs)), hedgeAfterMs: 0, send }
    })
  }

  /** Has a node decide. If it cannot be given what it has missed, it does so only when no other is left to ask. */
  async #decide(link: Link, node: NodeSource, decided: AbortSignal): Promise<Reply<ForwardResponse>> {
    const { masters } = this.#deps
    const missed = this.#missedBy(link, node)
    if (missed.length > 0) {
      const isComplete = await this.#deliverMissed(link, missed)
      const isUnasked = ({ address }: Link) => !this.#attempts.some(({ source }) => source.id === address)
      if (decided.aborted || (!isComplete && masters.current().some(isUnasked))) return { kind: 'deferred' }
    }

    return masters.hasHead(link) || link.member.isDevNode || this.#sender.isIncluded
      ? this.#ask(link)
      : this.#askWithoutHead(link, node, decided)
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
   * Rebroadcasts transactions to one node, and returns true if it has responded to all in the time that it has to
   * decide. Its master leaves out those that it has had.
   */
  async #deliverMissed(link: Link, missed: readonly PendingEntry[]): Promise<boolean> {
    const { tracker, clock } = this.#deps
    const untilMs = Math.min(this.#limits.untilMs, clock.nowMs() + DECISION_MS)
    this.#sender.explain?.(`sent earlier transactions to the node of ${link.member.name}`)

    for (const one of missed) {
      const { hash, senderNonce, raw, callerKey } = one
      // Its sender or a block may have replaced it in the meantime.
      if (tracker.find(hash, callerKey) !== one) continue

      const transaction = { hash, senderNonce, isRebroadcast: true } as const
      const { value } = await this.#request(link, { method: SEND, params: [raw], transaction }, untilMs)
      if (value === undefined) return false
    }
    return true
  }

  async #ask(link: Link): Promise<Reply<ForwardResponse>> {
    const isRepeated = this.#lost.has(link.member.name)
    const { kind, value: given } = await this.#deliver(link)
    if (given === undefined) return { kind }
    // A node that has not responded may have passed the transaction on.
    const isOwnDuplicate = isRepeated || (this.#mayBeSent() && !given.isDuplicate)
    const own = isRepeated ? { ...given, isDuplicate: undefined } : given
    const value = isOwnDuplicate || this.#sender.isIdempotent ? knownIsAccepted(own, this.#params) : own
    const isConflict = value.errorKind === 'poolConflict' && !this.#mayBeSent()
    return {
      kind:
        value.kind === 'result' || isKnown(value) || isNonceUsed(value) || isConflict ? 'answer' : 'lacks',
      value,
    }
  }

  /** Asks a node that lacks the served head. If it is not behind, the served head is about to follow it. */
  async #askWithoutHead(
    link: Link,
    { lacksHead, client }: NodeSource,
    decided: AbortSignal,
  ): Promise<Reply<ForwardResponse>> {
    const isTransaction = this.#sender.transaction !== undefined
    const number = client?.number ?? 0
    const checked = await checkAtServedHead(this.#params, number, { ...this.#deps, limits: this.#limits })
    if (decided.aborted) return { kind: 'deferred' }
    if (checked.rejection !== undefined) return { kind: 'answer', value: checked.rejection }
    if (!lacksHead) return this.#ask(link)
    if (isTransaction && !checked.isAllowed) return { kind: 'uninformed' }
    const { kind, value } = await this.#ask(link)
    if (value === undefined) return { kind }
    // Its pool is its own affair. What a transaction must look like changes with the forks that it has not reached.
    const isAboutPool = value.kind === 'result' || isKnown(value) || value.errorKind === 'poolConflict'
    const hasRules = !isTransaction || number >= checked.finalizedNumber
    return isAboutPool || (hasRules && isIndependentOfHead(JSON.parse(value.json)))
      ? { kind, value: { ...value, clientHead: undefined } }
      : { kind: 'uninformed' }
  }

  /**
   * A caller's reads of `pending` go to one master, so this waits briefly for it: a caller that has the hash must find
   * the transaction counted there. A batch waits for a slow master only once.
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

    // Do not record a caller's transaction that no node has taken, or a flood of them would evict the pending ones.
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
 * @param record passes the hash, sender and nonce to the masters, which cannot reconstruct the transaction from them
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
    // Masters would look up a transaction of an unknown type by its hash, which their nodes must not see.
    const recorded = transaction.senderNonce && record(transaction, limits)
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
    const found = best(all) ?? RELAYS_UNREACHABLE
    // A relay whose response was lost may have passed the transaction on.
    const response = all.every(Boolean) ? found : knownIsAccepted(found, params)
    const relay = relays[all.indexOf(response)]
    if (response.kind === 'result' || relay === undefined || from === undefined) return response
    // Many relays serve no blocks. The head of the cluster's own nodes is then the best estimate of theirs.
    const withHead = await relay.withHead({ method, params, from }, response, limits)
    return withHead ?? { ...response, clientHead: await clientHead(limits) }
  }
}

/** Returns an acceptance if there is one, otherwise the most informative rejection. */
function best(responses: readonly (ForwardResponse | undefined)[]): ForwardResponse | undefined {
  const rank = (reply: ForwardResponse): number => {
    if (reply.kind === 'result') return 0
    if (isKnown(reply)) return 1
    return isNonceUsed(reply) ? 2 : CLIENT_SPECIFIC.includes(reply.errorKind) ? 4 : 3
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

function knownIsAccepted(reply: ForwardResponse, params: unknown): ForwardResponse {
  const hash = isKnown(reply) ? transactionHash(params) : undefined
  return hash === undefined ? reply : { kind: 'result', json: JSON.stringify(hash) }
}
