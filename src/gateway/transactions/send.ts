/**
 * `eth_sendRawTransaction` and its variants. `send` submits a transaction to the nodes and *tracks* it, which
 * means that the gateway rebroadcasts it until a block includes it. `sendSync` also waits for that block, and
 * reads the receipt at the served head, so the caller's next request sees the block too.
 *
 * With `--preconfirmations`, the receipt comes from a replica or a node, whichever has it first. A node may
 * have a *preconfirmed* receipt from a *flashblock*, a partial block that is published before the whole one.
 */
import { resultOf } from '#ethereum/rpc/subscriptions/read-block.ts'
import { orAborted } from '#base/lib/abort.ts'
import { Backoff } from '#base/lib/backoff.ts'
import { utf8 } from '#base/lib/bytes.ts'
import type { Clock } from '#base/io/clock.ts'
import { anyBytes, cannotUnmarshal, goKind } from '#ethereum/rpc/decode/geth-hex.ts'
import { isUint64 } from '#ethereum/rpc/decode/go-struct.ts'
import { optional, readParams, required } from '#ethereum/rpc/decode/params.ts'
import { type RpcError, RpcFailure } from '#ethereum/rpc/server/errors.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { Router } from '#gateway/routing/router.ts'
import { encodeCall, type ForwardResponse, gatewayError } from '#gateway/forward/master-request.ts'
import type { Forwarder } from '#gateway/forward/forward.ts'
import { atServedHead, isAbsent } from '#gateway/forward/transaction-lookup.ts'
import type { CallLimits } from '#gateway/routing/route-loop.ts'
import type { InternalReader } from '#gateway/forward/internal-reads.ts'
import { firstBlockOf } from '#gateway/routing/stored-data.ts'
import type { Tracking, Visibility } from './tracker.ts'
import { identifyTransaction, transactionHash } from './raw-transaction.ts'
import { isKnown, type Submit } from './submit.ts'
import { TX_SYNC_SECONDS } from '#gateway/forward/options.ts'

/** geth's error code for a transaction that was not included in time. */
const NOT_IN_TIME = 4
/** Intervals at which a node is asked for a preconfirmed receipt. It has a new flashblock about every 200 ms. */
const RECEIPT_POLL = { minMs: 20, maxMs: 100 }

/** The response to a submission, with the node's receipt if the transaction was already in a block. */
type Sent = ForwardResponse & { readonly receipt?: ForwardResponse }

/** The options for sending transactions. `routeOptions` in forward/options.ts describes them. */
export interface SendOptions {
  readonly preconfirmations?: boolean
  readonly idempotentSends?: boolean
  readonly txSyncTimeoutMs?: number
  readonly txSyncTimeoutMaxMs?: number
}

export interface TransactionSender {
  /**
   * Submits a transaction and returns its hash, or a node's rejection. Returns undefined if no
   * master is available. With `idempotentSends`, one that a node has in its pool or in a block counts as accepted.
   *
   * @param method the name of a conditional variant of `eth_sendRawTransaction`. Such a transaction is not
   * tracked, because its sender decides whether to repeat it.
   */
  send(params: unknown, limits: CallLimits, method?: string): Promise<ForwardResponse | undefined>
  /**
   * Like `send`, but through the private relays. `send` does the same for a caller whose API key is private.
   */
  sendPrivate(params: unknown, limits: CallLimits): Promise<ForwardResponse | undefined>
  /**
   * Like `send`, but waits for the receipt and returns it. On timeout, returns an error with the hash as its
   * data.
   */
  sendSync(params: unknown, limits: CallLimits): Promise<ForwardResponse | undefined>
}

export function createTransactionSender(deps: {
  readonly options: SendOptions
  /** Submits to the nodes (`public`) or to the private relays, which do not publish a transaction. */
  readonly lanes: Readonly<Record<Visibility, Submit>>
  /** Updates the list of tracked transactions. */
  readonly commit: Tracking['commit']
  readonly router: Pick<Router, 'head' | 'boundNow'>
  readonly reader: InternalReader
  readonly forward: Forwarder
  readonly clock: Clock
  readonly metrics: GatewayMetrics
  /** Ends all waits for receipts. */
  readonly stopping: AbortSignal
}): TransactionSender {
  const { clock, router, options } = deps
  const { preconfirmations, idempotentSends: isIdempotent } = options
  const {
    txSyncTimeoutMs = TX_SYNC_SECONDS.default * 1_000,
    txSyncTimeoutMaxMs = TX_SYNC_SECONDS.max * 1_000,
  } = options

  /**
   * Looks up a transaction that was rejected for its nonce. If a block includes it, returns its hash and
   * receipt. The gateway itself rejects a nonce that is used at the served head, if the node lacks that head.
   */
  const findIncluded = async (
    params: unknown,
    { isOwn: isRejectedByGateway }: Sent,
    limits: CallLimits,
  ): Promise<Sent | undefined> => {
    const hash = transactionHash(params)
    if (hash === undefined) return undefined
    const call = { method: 'eth_getTransactionReceipt', params: [hash], search: 'recent' } as const

    // If the gateway itself has rejected the nonce, ask the replicas first, because no node has the block that used it.
    let receipt: ForwardResponse | undefined
    if (isRejectedByGateway) {
      const read = await deps.reader.read(encodeCall(call.method, call.params), { ...limits, minBlock: 0 })
      const json = await resultOf(read?.response)
      if (json) receipt = { kind: 'result', json }
    }
    receipt ??= await deps.forward.request(call, limits)

    if (receipt?.kind !== 'result' || isAbsent(receipt)) return undefined
    return { kind: 'result', json: JSON.stringify(hash), receipt, wasIncluded: true }
  }

  /**
   * Turns a `nonce too low` into an acceptance if this very transaction has used the nonce. If the rejection is
   * the gateway's own (`isOwn`), it first calls `deliver`, and returns undefined if no node responds to that.
   */
  const acceptIfIncluded = async (
    params: unknown,
    rejection: Sent,
    { limits, deliver }: { limits: CallLimits; deliver: () => Promise<Sent | undefined> },
  ): Promise<Sent | undefined> => {
    const included = await findIncluded(params, rejection, limits)
    if (included === undefined) return rejection
    if (!rejection.isOwn) return included

    // No node has received the transaction. Deliver it before accepting it, in case a reorg removes its block.
    const delivered = await deliver()
    return delivered === undefined ? undefined : included
  }

  /** Submits a transaction to the nodes or to the relays, and starts to track it if one of them has it. */
  const sendIn = async (
    lane: Visibility,
    params: unknown,
    limits: CallLimits,
    method?: string,
  ): Promise<Sent | undefined> => {
    const { untilMs, caller } = limits
    const { callerKey, explain } = caller
    const transaction = identifyTransaction(params)
    const sender = {
      callerKey,
      explain,
      // Keep the order among the requests that were read together from a connection (`burst`), because a
      // WebSocket may pass one batch on in several parts.
      batch: caller.burst ?? caller,
      // Have a rejection come with the node's head, so that it is delayed until that head is served.
      reportHeadFrom: 0,
      method,
      transaction,
    }
    const reply = await deps.lanes[lane](params, untilMs, { ...sender, isIdempotent })

    // `nonce too low` may be about this same transaction, if a node got it earlier without responding, or if
    // sends are idempotent.
    const mayBeIncluded = reply?.errorKind === 'nonceTooLow' && (isIdempotent || reply.mayBeSent)
    const deliver = () => deps.lanes[lane](params, untilMs, { ...sender, isIncluded: true })
    const response = mayBeIncluded ? await acceptIfIncluded(params, reply, { limits, deliver }) : reply
    deps.metrics.transactionsSent.add(1, { outcome: outcomeOf(response) })

    // Track the transaction even if it was `already known`, because the response to its first submission may have been
    // lost, and other nodes may still need it.
    const raw: unknown = Array.isArray(params) ? params[0] : undefined
    const knownHash = reply && isKnown(reply) ? transactionHash(params) : undefined
    const hash = reply?.kind === 'result' ? String(JSON.parse(reply.json)).toLowerCase() : knownHash
    if (method === undefined && hash !== undefined && typeof raw === 'string') {
      const accepted = { hash, senderNonce: transaction?.senderNonce, lane, callerKey }
      await deps.commit({ kind: 'accept', accepted, raw })
    }

    // Remove the node's head from `already known`. A response with a head is delayed until that head is
    // served, and this one reveals no block.
    return knownHash && reply ? { ...reply, clientHead: undefined } : response
  }

  const send = (params: unknown, limits: CallLimits, method?: string): Promise<Sent | undefined> =>
    sendIn(limits.caller.isPrivate ? 'private' : 'public', params, limits, method)

  /**
   * Polls for a receipt and returns its JSON, or undefined if no served block includes the transaction in
   * time.
   */
  const receiptOf = async (
    { json, receipt: included }: Sent,
    limits: CallLimits,
  ): Promise<string | undefined> => {
    const call = { jsonrpc: '2.0', id: 1, method: 'eth_getTransactionReceipt', params: [JSON.parse(json)] }
    const body = utf8(JSON.stringify(call))
    const poll = new Backoff(RECEIPT_POLL)

    let routed: Awaited<ReturnType<InternalReader['read']>>
    /**
     * The hash of the last head that lacked the receipt. Each head is read only once, because a node may be
     * serving the replicas' reads.
     */
    let searchedHash: string | undefined

    while (clock.nowMs() < limits.untilMs && !limits.caller.signal.aborted) {
      // Look for the receipt at the served head, unless that head has already been searched.
      const isNewHead =
        searchedHash === undefined || searchedHash !== router.boundNow({ ...limits, minBlock: 0 })?.head.hash
      if (isNewHead) {
        routed = await deps.reader.read(body, { ...limits, minBlock: 0 })
        const found = await resultOf(routed?.response)
        if (found !== undefined && found !== 'null') return found
        searchedHash = found === undefined ? undefined : routed?.head.head.hash
      }

      // Use a node's receipt if it is preconfirmed, or if its block is older than the first block
      // (`chainFrom`) of the replica that was just asked. `atServedHead` turns any other receipt into `null`,
      // because its block is on another branch or is not served yet.
      let receipt = included
      if (preconfirmations) receipt ??= await deps.forward.request({ ...call, isOptional: true }, limits)
      if (receipt?.kind === 'result' && routed !== undefined) {
        const chainFrom = routed.from ? firstBlockOf(routed.from) : 0
        const searched = { head: routed.head, chainFrom, preconfirmations }
        if (!isAbsent(atServedHead(call.method, receipt, searched))) return receipt.json
      }

      // With preconfirmations, poll again shortly. Otherwise wait for the next block, but at most half a
      // second, because after a reorg the next block may have the same number. The deadline 0 makes
      // `router.head` wait just that long.
      const next = routed !== undefined ? routed.head.head.number + 1 : Number.MAX_SAFE_INTEGER
      if (preconfirmations) await clock.sleep(poll.nextMs())
      else await router.head(next, limits.caller, 0)
    }
    return undefined
  }

  return {
    send,
    sendPrivate: (params, limits) => sendIn('private', params, limits),
    async sendSync(params, { untilMs, caller }) {
      const wanted = timeoutIn(params)
      if (typeof wanted === 'object') return gatewayError(wanted)

      const response = await send((params as unknown[]).slice(0, 1), { untilMs, caller })
      if (response?.kind !== 'result') return response

      const startMs = clock.nowMs()
      const timeoutMs = wanted === 0 ? txSyncTimeoutMs : Math.min(wanted, txSyncTimeoutMaxMs)
      const hash = JSON.parse(response.json) as string
      const receipt = await orAborted(
        receiptOf(response, { untilMs: startMs + timeoutMs, caller }),
        deps.stopping,
      )
      if (receipt !== undefined) return { kind: 'result', json: receipt }

      const waitedMs = Math.min(timeoutMs, Math.ceil(clock.nowMs() - startMs))
      const message = `The transaction was added to the transaction pool but wasn't processed in ${goDuration(waitedMs)}`
      return gatewayError({ code: NOT_IN_TIME, message, data: hash })
    },
  }
}

/** Returns the label under which a submission is counted. */
function outcomeOf(response: Sent | undefined): 'accepted' | 'rejected' | 'unavailable' {
  if (response === undefined) return 'unavailable'
  return response.kind === 'result' ? 'accepted' : 'rejected'
}

/** Formats whole milliseconds as Go does below an hour: `250ms`, `1.5s` or `1m0s`. */
function goDuration(ms: number): string {
  if (ms > 0 && ms < 1_000) return `${ms}ms`

  const minutes = ms >= 60_000 ? `${Math.floor(ms / 60_000)}m` : ''
  return `${minutes}${(ms % 60_000) / 1_000}s`
}

/**
 * Parses the timeout parameter in milliseconds, which is 0 if it is absent, or returns the error for invalid
 * parameters.
 */
function timeoutIn(params: unknown): number | RpcError {
  try {
    const [, timeoutMs] = readParams(
      params,
      required((value, index) => anyBytes(value, { index, type: 'hexutil.Bytes' })),
      optional(wholeNumber, 0),
    )
    return timeoutMs
  } catch (error) {
    if (error instanceof RpcFailure) return error.error
    throw error
  }
}

function wholeNumber(value: unknown, index: number): number {
  if (typeof value === 'number' && isUint64(value)) return value
  throw cannotUnmarshal(typeof value === 'number' ? `number ${value}` : goKind(value), {
    index,
    type: 'uint64',
  })
}
