/**
 * Broadcasts a raw transaction to the node of every live master, because any of them may build
 * the next block. The nodes at the head determine the response. A lagging node accepts nonces that are
 * already used, so its acceptance counts only if no node at the head responds.
 *
 * A caller's duplicate gets the node's error. Duplicates also arise within one request, by a retry or by gossip
 * between the nodes, and those count as accepted (decision 81).
 */
import { LRUCache } from 'lru-cache'
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { Clock } from '#io/clock.ts'
import type { Link } from '#link/client.ts'
import type { Caller } from '#link/requests.ts'
import {
  requestMaster,
  encodeCall,
  type ForwardResponse,
  gatewayError,
} from '#gateway/forward/master-request.ts'
import { type MasterSelector, slowAfterMs } from '#gateway/forward/master-selector.ts'
import type { Endpoint } from '#gateway/forward/endpoint.ts'
import { CODE } from '#rpc/errors.ts'
import type { SentTransaction } from '#link/codec/sent-transactions.ts'
import { retryError } from '#rpc/retry-reasons.ts'
import type { CallLimits, Reply } from '#gateway/routing/route-loop.ts'
import type { Forwarder } from '#gateway/forward/forward.ts'
import { DeliveryOrder } from './delivery-order.ts'
import { transactionHash } from './raw-transaction.ts'

const SEND = 'eth_sendRawTransaction'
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

export interface Sender extends Pick<Caller, 'client' | 'explain'> {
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
}

interface SubmitDeps {
  readonly masters: MasterSelector
  readonly forward: Pick<Forwarder, 'toAllNodes'>
  readonly clock: Clock
}

/**
 * Creates a `Submit` that waits for a master to recover if no node has received the transaction. If a node
 * went down instead of responding, it sends the transaction only once more, because that may have been the cause.
 */
export function createSubmit(deps: SubmitDeps): Submit {
  const broadcast = createBroadcast(deps)
  return (params, untilMs, sender) => {
    const limits = { untilMs, caller: { signal: new AbortController().signal, client: sender.client } }
    let mayBeSent = false
    return deps.forward.toAllNodes<Submitted>(async () => {
      const outcome = await broadcast(params, untilMs, mayBeSent ? { ...sender, isIdempotent: true } : sender)
      // The node may have passed the transaction on before it went down.
      if (!Array.isArray(outcome))
        return { kind: 'answer', value: mayBeSent ? afterLoss(outcome, params) : outcome }
      mayBeSent ||= outcome.length > 0
      return { kind: outcome.length > 0 ? 'lost' : 'deferred' }
    }, limits)
  }
}

/** If no master responds, the broadcast returns those whose nodes may have received the transaction. */
function createBroadcast({ masters, clock }: SubmitDeps) {
  const order = new DeliveryOrder<Link>()
  /** The names of the masters whose nodes have had each transaction. */
  const delivered = new LRUCache<string, Set<string>>({ max: DELIVERED_MAX })
  const recipientsOf = (sent: SentTransaction | undefined) => delivered.get(sent?.hash ?? '') ?? new Set()
  return async (
    params: unknown,
    untilMs: number,
    sender: Sender,
  ): Promise<Submitted | Link[] | undefined> => {
    const { client, explain, batch, reportHeadFrom, transaction, method = SEND } = sender
    const leading = masters.atHead()
    const links = [...leading, ...masters.alive().filter((link) => !leading.includes(link))]
    const hadIt = recipientsOf(transaction)
    const bodyFor = ({ member }: Link) =>
      encodeCall(method, params, {
        reportHeadFrom,
        transaction: transaction && { ...transaction, wasDelivered: hadIt.has(member.name) },
      })
    for (const { member } of links) explain?.(`sent to the node of ${member.name}`)
    const responses = links.map((): ForwardResponse | undefined => undefined)
    const changed = new Set<() => void>()
    let open = links.length
    const reached = new Set(links)
    let leadingOpen = leading.length
    // Use a fresh signal, so that every master receives the transaction even if the caller disconnects.
    const caller: Caller = { signal: new AbortController().signal, client }
    const unfinished = new Map<Link, Promise<void>>()
    for (const [i, link] of links.entries()) {
      const request = order.send(batch, link, () =>
        requestMaster(link, bodyFor(link), { untilMs, caller, clock, isTransaction: true }),
      )
      const finish = ({ kind, value: reply }: Reply<ForwardResponse>): void => {
        if (kind === 'deferred') reached.delete(link)
        unfinished.delete(link)
        responses[i] = reply && sender.isIdempotent ? knownIsAccepted(reply, params) : reply
        if (transaction && reply && (reply.kind === 'result' || isKnown(reply)))
          delivered.set(transaction.hash, hadIt.add(link.member.name))
        open--
        if (i < leading.length) leadingOpen--
        for (const check of changed) check()
      }
      unfinished.set(link, request.then(finish))
    }

    const responseOf = (link: Link): ForwardResponse | undefined => responses[links.indexOf(link)]
    // Concurrent duplicates may each be the first at another node, so all gateways let the same one decide.
    const byName = leading.toSorted((a, b) => (a.member.name < b.member.name ? -1 : 1))
    /** Returns the response of the nodes at the head: an acceptance, unless the caller sent a duplicate. */
    const ofLeading = (): ForwardResponse | undefined => {
      const deciding = byName.map(responseOf).find((reply) => reply && (isFinal(reply) || isKnown(reply)))
      return deciding?.isDuplicate ? deciding : best(leading.map(responseOf))
    }
    // Reads of `pending` go to the first master, so wait for it too: a caller that has the hash must find the
    // transaction counted there. A batch waits for a slow master only once.
    const awaited = [...leading.slice(0, 1), ...byName.slice(0, 1)].filter(
      (link) => !order.isBehind(batch, link),
    )
    const haveAccepted = (): boolean => awaited.every((link) => responseOf(link)?.kind === 'result')
    await until(() => open === 0 || haveAccepted(), { changed, clock, timeMs: slowAfterMs(links) })
    // A rejection waits for the other nodes at the head: a caller that receives it must not find the
    // transaction in a block later.
    const isDecided = (): boolean => {
      const response = ofLeading()
      if (response === undefined) return open === 0 || best(responses)?.kind === 'result'
      return leadingOpen === 0 || isFinal(response) || isKnown(response)
    }
    await until(isDecided, { changed, clock, timeMs: Math.max(0, untilMs - clock.nowMs()) })
    if (open === 0 && best(responses) === undefined) return [...reached]
    for (const [link, request] of unfinished) order.precede(batch, link, request)
    const response = ofLeading() ?? best(responses)
    if (response?.isDuplicate && (isKnown(response) || isNonceUsed(response))) return response
    // A node that is behind may have passed the transaction on.
    if (response && isKnown(response) && best(responses)?.kind === 'result') return best(responses)
    // A node at the head whose response was lost may have accepted it, and a caller that receives a
    // rejection may sign another transaction. If no node is at the head, that holds for all.
    const deciding = leading.length > 0 ? leading : [...reached]
    return deciding.every(responseOf) ? response : afterLoss(response, params)
  }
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
    { client, explain, batch, reportHeadFrom: from, transaction, isIdempotent, method = SEND },
  ) => {
    if (relays.length === 0) return NO_RELAY
    if (transaction === undefined) return UNSIGNED
    explain?.(`sent to ${relays.length} private relays`)
    const accepted = Promise.withResolvers<ForwardResponse>()
    const hash = JSON.stringify(transaction.hash)
    const limits = { untilMs, caller: { signal: new AbortController().signal, client } }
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

/** Returns what a response means if a node may have accepted the same request without responding. */
function afterLoss(reply: ForwardResponse | undefined, params: unknown): Submitted | undefined {
  const response = reply && knownIsAccepted(reply, params)
  return response && isFinal(response) ? { ...response, mayBeSent: true } : undefined
}

/** Returns true for a response that holds whatever another node has done with the transaction. */
function isFinal(response: ForwardResponse): boolean {
  return response.kind === 'result' || isNonceUsed(response)
}

/** Returns true for the rejection of a transaction that is in the pool already. */
export function isKnown({ errorKind }: ForwardResponse): boolean {
  return errorKind === 'alreadyKnown'
}

/** Returns true for the only final rejection: a block includes this transaction, or another one with its nonce. */
function isNonceUsed({ errorKind }: ForwardResponse): boolean {
  return errorKind === 'nonceTooLow'
}

/** Returns the error message of a rejection, or undefined for an acceptance. */
export function errorMessageOf({ kind, json }: ForwardResponse): string | undefined {
  return kind === 'error' ? String(JSON.parse(json).message) : undefined
}

/** Resolves when `isDone` returns true or the time is up. It is re-evaluated on every change. */
async function until(
  isDone: () => boolean,
  deps: { readonly changed: Set<() => void>; readonly clock: Clock; readonly timeMs: number },
): Promise<void> {
  if (isDone()) return
  const { promise, resolve } = Promise.withResolvers<void>()
  const check = (): void => {
    if (isDone()) resolve()
  }
  const timer = deps.clock.after(deps.timeMs, resolve)
  deps.changed.add(check)
  await promise
  timer.cancel()
  deps.changed.delete(check)
}

function knownIsAccepted(reply: ForwardResponse, params: unknown): ForwardResponse {
  const hash = isKnown(reply) ? transactionHash(params) : undefined
  return hash === undefined ? reply : { kind: 'result', json: JSON.stringify(hash) }
}
