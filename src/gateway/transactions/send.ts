/**
 * `eth_sendRawTransaction` and its variants. `send` submits a transaction to all masters and tracks it until
 * a block includes it; `sendSync` also waits for that block. The receipt comes from a replica at the served
 * head, so the caller's next request sees the block too.
 */
import { resultOf } from '#rpc/subscriptions/read-block.ts'
import { utf8 } from '#lib/bytes.ts'
import { Room } from '#lib/fairness/room.ts'
import type { Clock } from '#io/clock.ts'
import { anyBytes, cannot, goKind } from '#rpc/decode/geth-hex.ts'
import { optional, readParams, required } from '#rpc/decode/params.ts'
import { CODE, type RpcError, RpcFailure } from '#rpc/errors.ts'
import type { Asker } from '#link/requests.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { Router } from '#gateway/routing/router.ts'
import { type Forwarded, ownRefusal } from '#gateway/forward/ask-master.ts'
import type { Lane, Ledger } from './ledger.ts'
import { placeOf } from './signed.ts'
import type { Submit } from './submit.ts'

/** geth's default timeout for `eth_sendRawTransactionSync`. */
const TIMEOUT_MS = 20_000
/** The part of the request timeout that is reserved for sending the response. */
const SPARE_MS = 1_000
const WAITING_MAX = gatewayLimits.syncSendsMax.value
/** geth's error code for a transaction that was not included in time. */
const NOT_IN_TIME = 4

interface Limits {
  readonly untilMs: number
  readonly asker: Asker
}

export interface Send {
  /**
   * Submits a transaction and returns its hash, or an execution client's rejection. Returns undefined if no
   * master is available.
   */
  send(params: unknown, limits: Limits): Promise<Forwarded | undefined>
  /**
   * Like `send`, but through the private relays. `send` does the same for a caller whose API key is private.
   */
  sendPrivate(params: unknown, limits: Limits): Promise<Forwarded | undefined>
  /**
   * Like `send`, but waits for the receipt and returns it. On timeout, returns an error with the hash as its
   * data.
   */
  sendSync(params: unknown, limits: Limits): Promise<Forwarded | undefined>
}

export function createSend(parts: {
  readonly lanes: Readonly<Record<Lane, Submit>>
  readonly ledger: Ledger
  readonly router: Router
  readonly clock: Clock
  readonly metrics: GatewayMetrics
}): Send {
  const { clock, router } = parts
  const waiting = new Room(WAITING_MAX)

  const sendIn = async (lane: Lane, params: unknown, { untilMs, asker }: Limits) => {
    const { client } = asker
    const answer = await parts.lanes[lane](params, untilMs, asker)
    const outcome = answer === undefined ? 'unavailable' : answer.kind === 'result' ? 'accepted' : 'rejected'
    parts.metrics.transactionsSent.add(1, { outcome })
    const raw: unknown = Array.isArray(params) ? params[0] : undefined
    if (answer?.kind === 'result' && typeof raw === 'string')
      parts.ledger.accept({ hash: JSON.parse(answer.json), place: placeOf(params), lane, client }, raw)
    return answer
  }
  const send: Send['send'] = (params, limits) =>
    sendIn(limits.asker.isPrivate ? 'private' : 'public', params, limits)

  /**
   * Polls for a receipt and returns its JSON, or undefined if no served block includes the transaction in
   * time.
   */
  const receiptOf = async (hash: string, limits: Limits): Promise<string | undefined> => {
    const call = { jsonrpc: '2.0', id: 1, method: 'eth_getTransactionReceipt', params: [hash] }
    const body = utf8(JSON.stringify(call))
    while (clock.nowMs() < limits.untilMs && !limits.asker.signal.aborted) {
      const routed = await router.ask(body, { ...limits, minBlock: 0, repeatable: true })
      const found = routed.kind === 'answer' ? await resultOf(routed.answer) : undefined
      if (found !== undefined && found !== 'null') return found
      // Wait for the next block, but at most half a second: after a reorg, the next block may have the same
      // number.
      const next = routed.kind === 'answer' ? routed.head.head.number + 1 : Number.MAX_SAFE_INTEGER
      await router.head(next, limits.asker)
    }
    return undefined
  }

  return {
    send,
    sendPrivate: (params, limits) => sendIn('private', params, limits),
    async sendSync(params, { untilMs, asker }) {
      const wanted = timeoutIn(params)
      if (typeof wanted === 'object') return ownRefusal(wanted)
      if (!waiting.admits(asker.client))
        return ownRefusal({
          code: CODE.limit,
          message: 'too many requests are waiting for transaction receipts, try again',
        })
      waiting.enter(asker.client)
      try {
        const answer = await send((params as unknown[]).slice(0, 1), { untilMs, asker })
        if (answer?.kind !== 'result') return answer
        const startMs = clock.nowMs()
        const timeoutMs = Math.max(0, Math.min(wanted, untilMs - SPARE_MS - startMs))
        const hash = JSON.parse(answer.json) as string
        const receipt = await receiptOf(hash, { untilMs: startMs + timeoutMs, asker })
        if (receipt !== undefined) return { kind: 'result', json: receipt }
        const message = `The transaction was added to the transaction pool but wasn't processed in ${timeoutMs / 1_000}s`
        return ownRefusal({ code: NOT_IN_TIME, message, data: hash })
      } finally {
        waiting.leave(asker.client)
      }
    },
  }
}

/** Parses the timeout parameter in milliseconds, or returns the error for invalid parameters. */
function timeoutIn(params: unknown): number | RpcError {
  try {
    const [, timeoutMs] = readParams(
      params,
      required((value, index) => anyBytes(value, { index, type: 'hexutil.Bytes' })),
      optional(wholeNumber, 0),
    )
    return timeoutMs === 0 ? TIMEOUT_MS : timeoutMs
  } catch (thrown) {
    if (thrown instanceof RpcFailure) return thrown.error
    throw thrown
  }
}

function wholeNumber(value: unknown, index: number): number {
  if (typeof value === 'number' && Number.isInteger(value) && value >= 0) return value
  throw cannot(typeof value === 'number' ? `number ${value}` : goKind(value), { index, type: 'uint64' })
}
