/**
 * Slow path of the dispatcher: executes a body whose response cannot be passed through from a replica
 * unchanged. Each call is resolved from the replica's response, by a master, or by the gateway itself. All
 * calls of the body see the same head (P8 in docs/promises.md).
 */
import { fromUtf8, joinParts } from '#lib/bytes.ts'
import type { Clock } from '#io/clock.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import type { AnswerItem } from '#rpc/answer.ts'
import { type Call, failure, type Settled, success } from './forward/calls.ts'
import { CODE, type RpcError, RpcFailure } from '#rpc/errors.ts'
import { readParams } from '#rpc/decode/params.ts'
import type { Filters } from './filters/filters.ts'
import { settleFilterCalls } from './filters/settle.ts'
import { type Forwarded, ownRefusal, TOO_LARGE, type ToForward } from './forward/ask-master.ts'
import type { Forward } from './forward/forward.ts'
import type { LastWord } from './forward/last-word.ts'
import type { Links } from './routing/links.ts'
import { type GatewayMetrics, LOCAL_CALL_LABELS } from './metrics.ts'
import { atServedHead, isUnknowable, mayHide } from './forward/not-in-a-block.ts'
import type { AnswerCache } from './cache/cache.ts'
import { UNKNOWN } from './transactions/knowledge.ts'
import { type NonceWish, nonceWishOf } from './transactions/next-nonce.ts'
import type { Transactions } from './transactions/transactions.ts'
import type { Asker } from '#link/requests.ts'
import type { Routed, Router } from './routing/router.ts'
import { gatewayLimits } from './limits.ts'

const FORWARDED_BYTES_MAX = gatewayLimits.forwardedBytesMax.value
const RETRY_LATER = -32005
const TIMED_OUT = { code: -32002, message: 'request timed out' }
const NO_MASTER = { code: RETRY_LATER, message: 'no master is available for this request, try again' }
const NO_REPLICA = { code: RETRY_LATER, message: 'no replica is available at the current head, try again' }
const BELOW_MIN = { code: RETRY_LATER, message: 'the served head is below X-Min-Block, try again' }
const OVERLOADED = { code: RETRY_LATER, message: 'too many requests, try again' }
const SHORT = ownRefusal(OVERLOADED)

export interface Limits {
  readonly minBlock: number
  readonly untilMs: number
  readonly asker: Asker
}

export interface Parts {
  readonly filters: Filters
  readonly router: Router
  readonly forward: Forward
  readonly lastWord: LastWord
  readonly transactions: Transactions
  readonly cache: AnswerCache
  readonly links: Links
  readonly clock: Clock
  readonly metrics: GatewayMetrics
  /** Reports memory pressure. See MemoryGuard. */
  readonly isShort: (wantedBytes?: number) => boolean
}

export class Run {
  forwarded: boolean | 'upstream' = false
  readonly #parts: Parts
  readonly #limits: Limits
  readonly #bound: Promise<Routed> | undefined
  readonly #toReplicas: readonly Call[]
  #head: Promise<HeadContext | undefined> | undefined
  #forwardedBytes = 0
  #filterCalls: ReturnType<typeof settleFilterCalls> | undefined

  constructor(parts: Parts, limits: Limits, bound: Promise<Routed> | undefined, toReplicas: readonly Call[]) {
    this.#parts = parts
    this.#limits = limits
    this.#bound = bound
    this.#toReplicas = toReplicas
  }

  settle(call: Call): Promise<Settled> | Settled {
    if (call.where === 'replica') return this.#fromReplica(call)
    if (call.where === 'gateway') return this.#ownAnswer(call)
    if (call.where === 'filter') {
      const bound = () => this.#headOfBody()
      this.#filterCalls ??= settleFilterCalls({ ...this.#limits, filters: this.#parts.filters, bound })
      return this.#filterCalls(call)
    }
    const { transactions } = this.#parts
    switch (call.method) {
      case 'eth_sendRawTransaction':
        return this.#fromMaster(call, transactions.send)
      case 'eth_sendRawTransactionSync':
        return this.#fromMaster(call, transactions.sendSync)
      case 'drover_sendPrivateRawTransaction':
        return this.#fromMaster(call, transactions.sendPrivate)
      default:
        return this.#fromMaster(call)
    }
  }

  /** Returns the head that the whole body was bound to, for the response headers. */
  async boundTo(): Promise<{ head?: HeadContext; verifiedNumber?: number }> {
    const routed = this.#bound && (await this.#bound)
    if (routed?.kind === 'answer') {
      const { verifiedNumber } = routed.answer
      return { head: routed.head, ...(verifiedNumber !== undefined && { verifiedNumber }) }
    }
    const head = await this.#head
    return head === undefined ? {} : { head }
  }

  async #fromReplica(call: Call): Promise<Settled> {
    const routed = (await this.#bound) as Routed
    if (routed.kind === 'late') return failure(call, TIMED_OUT)
    if (routed.kind === 'overloaded') return failure(call, OVERLOADED)
    if (routed.kind === 'unavailable') return this.#unavailable(call)
    const item = routed.answer.items[this.#toReplicas.indexOf(call)]
    switch (item?.kind) {
      case undefined: // fewer items than calls: a faulty replica omitted this one
        return failure(call, NO_REPLICA)
      case 'silent':
        return {}
      case 'answered':
      case 'encoded':
        return this.#confirmed(call, item, routed.head)
      case 'streamed':
        return { json: item.stream }
      case 'retry':
        return { json: item.json, retryLater: true }
      case 'forward':
        return this.#instead(call, item, routed)
    }
  }

  /** Returns the replica's response, unless a dev node overrides it. */
  async #confirmed(
    call: Call,
    item: AnswerItem & { kind: 'answered' | 'encoded' },
    head: HeadContext,
  ): Promise<Settled> {
    const { lastWord } = this.#parts
    const json = item.kind === 'answered' ? item.json : item.parts
    if (!lastWord.isWanted(call)) return { json }
    const own = typeof json === 'string' ? json : fromUtf8(joinParts(json))
    this.#limits.asker.explain?.('checked the state read against the dev node')
    const said = await lastWord.against(own, call, { ...this.#limits, head })
    if (said === undefined) return { json }
    this.forwarded ||= true
    return success(call, said)
  }

  /** Forwards a call that the replica cannot serve but a master may. */
  async #instead(
    call: Call,
    item: AnswerItem & { kind: 'forward' },
    { head, from }: Routed & { kind: 'answer' },
  ): Promise<Settled> {
    const status = from.heard()?.status
    const searched = { head, chainFrom: status?.kind === 'status' ? status.chainFrom : 0 }
    const request: ToForward = { ...(JSON.parse(item.request) as ToForward), chainFrom: searched.chainFrom }
    if (call.method === 'drover_transactionStatus')
      return this.#fromMaster(call, async (params, limits) => {
        const said = await this.#parts.transactions.status((params as [string])[0], searched, limits)
        return request.isAtReplica === true && said === UNKNOWN ? undefined : said // see mayBeFalseNegative
      })
    let answer = await this.#ask(request)
    if (answer === SHORT) return failure(call, OVERLOADED)
    // A master that is down now is expected to return, so the replica's error is not final.
    const isPassing = () => this.#parts.links.members('master').length > 0 && isFinalError(item.otherwise)
    if (answer === undefined && (isUnknowable(call.method) || nonceWishOf(request) || isPassing()))
      return failure(call, NO_MASTER)
    const isHeld = request.held === true || request.isAtReplica === true
    // A dev node may have reverted to a block before the served head.
    if (answer?.isElsewhere && isHeld && this.#parts.lastWord.isWanted(call)) answer = await this.#ask(call)
    // If no execution client has a block that the replica has, the gap is temporary: a client will import the
    // block, or the replica will fetch the state.
    if (
      answer === undefined ||
      answer.isUnknown ||
      (answer.isElsewhere && isHeld) ||
      mayHide(request, answer)
    )
      return { json: item.otherwise, retryLater: asksToRetry(item.otherwise) }
    return success(call, atServedHead(call.method, answer, searched))
  }

  async #fromMaster(call: Call, send?: Transactions['send']): Promise<Settled> {
    const answer = await (send?.(call.params, this.#limits) ?? this.#forward(call))
    if (answer === undefined) return failure(call, NO_MASTER)
    if (answer.isOwn && answer.kind === 'error') return failure(call, JSON.parse(answer.json) as RpcError)
    if (!answer.isOwn) this.forwarded ||= true
    return success(call, answer)
  }

  async #ask(call: ToForward): Promise<Forwarded | undefined> {
    const isForAllPools = this.#parts.transactions.searchesAllPools(call, this.#limits.asker.client)
    const wish = nonceWishOf(call)
    const answer = await (wish === undefined
      ? this.#forward({ ...call, isForAllPools })
      : this.#withNextNonce(wish))
    if (answer !== undefined) this.forwarded = answer.isUpstream ? 'upstream' : this.forwarded || true
    return answer
  }

  async #withNextNonce({ address, withNonce }: NonceWish): Promise<Forwarded | undefined> {
    const nonce = await this.#parts.transactions.pendingNonce(address, this.#limits)
    if (withNonce === undefined || nonce?.kind !== 'result') return nonce
    return this.#forward(withNonce(JSON.parse(nonce.json) as string))
  }

  /**
   * Forwards a call within the batch's size limit. All responses of a batch stay in memory until the last one
   * arrives.
   */
  async #forward(call: ToForward): Promise<Forwarded | undefined> {
    if (this.#forwardedBytes > FORWARDED_BYTES_MAX) return TOO_LARGE
    const { forward, isShort } = this.#parts
    if (isShort()) return SHORT
    const answer = await forward.ask(call, this.#limits)
    // A response that was dropped under memory pressure must not look as if no execution client had it.
    if (isShort(answer?.json.length) && answer === undefined) return SHORT
    this.#forwardedBytes += answer?.json.length ?? 0
    return this.#forwardedBytes > FORWARDED_BYTES_MAX ? TOO_LARGE : answer
  }

  /** Serves a call in the gateway as a replica would, at the same head as the rest of the body. */
  async #ownAnswer(call: Call): Promise<Settled> {
    const refused = refusalOfOwn(this.#parts, call, this.#limits)
    if (refused !== undefined) return refused
    const identity = this.#parts.links.identity()
    if (identity === undefined) return failure(call, NO_REPLICA)
    if (call.method === 'eth_chainId') return result(call, identity.chainId)
    const head = await this.#headOfBody()
    return head === undefined ? this.#unavailable(call) : result(call, head.head.number)
  }

  #unavailable(call: Call): Settled {
    const { minBlock, asker } = this.#limits
    const served = this.#parts.router.boundNow({ minBlock: 0, asker })
    return failure(call, served !== undefined && served.head.number < minBlock ? BELOW_MIN : NO_REPLICA)
  }

  /**
   * Returns the head of the replica's responses, if there are any. A body that has already waited for those
   * does not wait again.
   */
  #headOfBody(): Promise<HeadContext | undefined> {
    const { router } = this.#parts
    this.#head ??=
      this.#bound?.then((routed) =>
        routed.kind === 'answer' ? routed.head : router.boundNow(this.#limits),
      ) ?? router.head(this.#limits.minBlock, this.#limits.asker)
    return this.#head
  }
}

function isFinalError(response: string): boolean {
  const { error } = JSON.parse(response) as { readonly error?: RpcError }
  return error !== undefined && error.code !== CODE.limit
}

/**
 * Returns true for a retryable error. With `data`, the same code suggests a smaller range, and a retry would
 * not help.
 */
function asksToRetry(response: string): boolean {
  const { error } = JSON.parse(response) as { readonly error?: RpcError }
  return error?.code === CODE.limit && error.data === undefined
}

/**
 * Counts and validates a call that the gateway serves itself. Returns its error response, or undefined if it
 * is valid.
 */
export function refusalOfOwn({ metrics }: Parts, call: Call, { asker }: Limits): Settled | undefined {
  metrics.localCalls.add(1, LOCAL_CALL_LABELS[call.method] as { method: string })
  asker.explain?.(`the gateway served ${call.method} itself`)
  const refused = refusalOfAny(call.params)
  return refused && failure(call, refused)
}

/** Returns the error for a method that takes no parameters, if any were passed. */
function refusalOfAny(params: unknown): RpcError | undefined {
  try {
    readParams(params)
    return undefined
  } catch (thrown) {
    if (thrown instanceof RpcFailure) return thrown.error
    throw thrown
  }
}

export function result(call: Call, quantity: number | bigint): Settled {
  return success(call, { kind: 'result', json: `"0x${quantity.toString(16)}"` })
}
