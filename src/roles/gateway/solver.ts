/**
 * Answers one body of JSON-RPC. Calls for replicas travel as one sub-body, bound to one served head. Calls for
 * masters go to them one by one, and the gateway answers a few itself. The answers are joined in the order of
 * the calls. A batch is read at one block (P8), ids come back as they were written, and an unknown object is
 * never called absent (P4).
 */
import { bodyOf } from '#events/answer-texts.ts'
import { fromUtf8, joinParts } from '#kernel/bytes.ts'
import type { Clock } from '#ports/clock.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import type { AnswerItem, ResponseText } from '#rpc/answer.ts'
import {
  type Call,
  type Calls,
  failure,
  isSettled,
  readCalls,
  type Settled,
  success,
} from './forward/calls.ts'
import { CODE, type RpcError, RpcFailure } from '#rpc/errors.ts'
import { readParams } from '#rpc/decode/params.ts'
import type { Filters } from './filters/filters.ts'
import { createLogCallMaker, readsFilterLogs, settleFilterCalls } from './filters/settle.ts'
import { type Forwarded, TOO_LARGE, type ToForward } from './forward/ask-master.ts'
import type { Forward } from './forward/forward.ts'
import type { Glance } from './forward/glance.ts'
import type { LastWord } from './forward/last-word.ts'
import type { Links } from './route/links.ts'
import { type GatewayMetrics, OWN_CALLS } from './metrics.ts'
import { atServedHead, isUnknowable, mayHide } from './forward/not-in-a-block.ts'
import type { AnswerCache } from './cache/cache.ts'
import type { Transactions } from './transactions/transactions.ts'
import type { Asker } from '#link/requests.ts'
import { joinNeeds, type Needs, needsOf } from './route/needs.ts'
import type { Routed, Router } from './route/router.ts'
import { gatewayLimits } from './limits.ts'

/** Calls of one batch that masters are asked at once. */
const FORWARDS_AT_ONCE = gatewayLimits.forwardsMax.value
const FORWARDED_BYTES_MAX = gatewayLimits.forwardedBytesMax.value
const RETRY_LATER = -32005
const TIMED_OUT = { code: -32002, message: 'request timed out' }
const NO_MASTER = { code: RETRY_LATER, message: 'no master can be asked for this now, try again' }
const NO_REPLICA = { code: RETRY_LATER, message: 'no replica can answer at the current head now, try again' }
const BELOW_MIN = { code: RETRY_LATER, message: 'the served head is below X-Min-Block, try again' }
const OVERLOADED = { code: RETRY_LATER, message: 'too many requests, try again' }

export interface Limits {
  readonly minBlock: number
  readonly untilMs: number
  readonly asker: Asker
}

/** The response objects in the order of the calls, without the notifications. */
export interface Solution {
  readonly batch: boolean
  readonly jsons: readonly ResponseText[]
  /** Every call failed with an error that clients should retry. */
  readonly retryLater: boolean
  readonly forwarded: boolean | 'upstream'
  readonly head?: HeadContext | undefined
  readonly verifiedNumber?: number | undefined
  /** Releases the memory of the responses. Call it when they have been read. */
  readonly free?: (() => void) | undefined
  /** Call it when the system has taken them for the user, and only then. */
  readonly sent?: (() => void) | undefined
}

export interface Solver {
  /** A string is the response to a body without calls. */
  solve(asked: Glance | Calls, limits: Limits): Solution | string | Promise<Solution | string>
}

interface Parts {
  readonly filters: Filters
  readonly router: Router
  readonly forward: Forward
  readonly lastWord: LastWord
  readonly transactions: Transactions
  readonly cache: AnswerCache
  readonly links: Links
  readonly clock: Clock
  readonly metrics: GatewayMetrics
}

export function createSolver(parts: Parts): Solver {
  return {
    solve(asked, limits) {
      if (asked.kind === 'calls')
        return solveOwn(parts, asked, limits) ?? solveCalls(parts, asked, { limits })
      if (parts.lastWord.isWanted()) return solveRead(parts, asked, { limits })
      const finish = (routed: Routed): Solution | string | Promise<Solution> => {
        // An answer without a block belongs to a body without calls.
        const isRead = routed.kind === 'answer' && routed.answer.block !== undefined
        const passed = isRead ? passOn(asked, routed) : undefined
        return passed ?? solveRead(parts, asked, { limits, early: routed })
      }
      const routed = parts.cache.ask(asked, asking(limits, true, asked.needs))
      return routed instanceof Promise ? routed.then(finish) : finish(routed)
    },
  }
}

/** Answers a single `eth_blockNumber`, which clients poll, if it need not wait for a head. */
function solveOwn(parts: Parts, { batch, items: [call] }: Calls, limits: Limits): Solution | undefined {
  if (batch || call === undefined || isSettled(call) || call.method !== 'eth_blockNumber') return undefined
  const head = parts.links.identity() && parts.router.boundNow(limits)
  if (head === undefined) return undefined
  const refused = refusalOfOwn(parts, call, limits)
  const { json, retryLater = false } = refused ?? result(call, head.head.number)
  const jsons = json === undefined ? [] : [json]
  return { batch, jsons, retryLater, forwarded: false, head: refused ? undefined : head }
}

/** Counts a call that the gateway answers itself. Undefined if the call is valid. */
function refusalOfOwn({ metrics }: Parts, call: Call, { asker }: Limits): Settled | undefined {
  metrics.ownCalls.add(1, OWN_CALLS[call.method] as { method: string })
  asker.explain?.(`the gateway knows ${call.method} itself`)
  const refused = refusalOfAny(call.params)
  return refused && failure(call, refused)
}

function solveRead(parts: Parts, { body }: Glance, how: How): Promise<Solution> | string {
  const calls = readCalls(body)
  return typeof calls === 'string' ? calls : solveCalls(parts, calls, how)
}

interface How {
  readonly limits: Limits
  /** The outcome, if the whole body was sent to a replica already. */
  readonly early?: Routed
}

async function solveCalls(parts: Parts, calls: Calls, { limits, early }: How): Promise<Solution> {
  if (calls.items.some(readsFilterLogs))
    return solveCalls(parts, await withLogCalls(parts, calls, limits), { limits })
  const toReplicas = calls.items.filter((item): item is Call => !isSettled(item) && item.where === 'replica')
  if (toReplicas.length === 0)
    return await solveInParts(parts, calls, { limits, bound: undefined, toReplicas })
  const how = asking(
    limits,
    toReplicas.every((call) => call.repeatable),
    toReplicas.map(({ method }) => needsOf(method)).reduce(joinNeeds),
  )
  if (toReplicas.length < calls.items.length)
    return solveInParts(parts, calls, {
      limits,
      bound: parts.router.ask(bodyOf(toReplicas, calls.batch), how),
      toReplicas,
    })
  const routed = early ?? (await parts.router.ask(calls.body, how))
  const passed = toReplicas.some(parts.lastWord.isWanted) ? undefined : passOn(calls, routed)
  return passed ?? solveInParts(parts, calls, { limits, bound: Promise.resolve(routed), toReplicas })
}

async function withLogCalls({ filters }: Parts, calls: Calls, limits: Limits): Promise<Calls> {
  const logCallOf = createLogCallMaker({ ...limits, filters })
  const items = await inTurns(calls.items, (item) => (readsFilterLogs(item) ? logCallOf(item) : item))
  const open = items.filter((item): item is Call => !isSettled(item))
  return { ...calls, items, body: open.length === 0 ? calls.body : bodyOf(open, calls.batch) }
}

function asking({ minBlock, untilMs, asker }: Limits, repeatable: boolean, needs: Needs) {
  return { minBlock, untilMs, asker, repeatable, needs }
}

/** The replica's answers, if all of them can be passed on unchanged. */
function passOn(
  { batch, count }: Pick<Glance | Calls, 'batch' | 'count'>,
  routed: Routed,
): Solution | undefined {
  if (routed.kind !== 'answer' || routed.answer.items.length !== count) return undefined
  const jsons: ResponseText[] = []
  let retryLater = true
  for (const item of routed.answer.items) {
    if (item.kind === 'forward') return undefined
    if (item.kind === 'silent') continue
    retryLater &&= item.kind === 'retry'
    jsons.push(item.kind === 'encoded' ? item.parts : item.kind === 'streamed' ? item.stream : item.json)
  }
  const { verifiedNumber, free } = routed.answer
  return {
    batch,
    jsons,
    retryLater: retryLater && jsons.length > 0,
    forwarded: false,
    head: routed.head,
    verifiedNumber,
    free,
  }
}

/** Sends each call to the role that answers it, and joins the answers. */
async function solveInParts(
  parts: Parts,
  calls: Calls,
  {
    limits,
    bound,
    toReplicas,
  }: {
    readonly limits: Limits
    readonly bound: Promise<Routed> | undefined
    readonly toReplicas: readonly Call[]
  },
): Promise<Solution> {
  const run = new Run(parts, limits, bound, toReplicas)
  const settled = await inTurns(calls.items, (item) => (isSettled(item) ? item : run.settle(item)))
  const said = settled.filter((one) => one.json !== undefined)
  const heard = settled.filter(({ sent }) => sent !== undefined)
  const { head, verifiedNumber } = await run.boundTo()
  return {
    batch: calls.batch,
    jsons: said.map((one) => one.json as ResponseText),
    retryLater: said.length > 0 && said.every((one) => one.retryLater === true),
    forwarded: run.forwarded,
    head,
    verifiedNumber,
    sent: heard.length === 0 ? undefined : () => heard.forEach(({ sent }) => sent?.()),
  }
}

/** The state of one body until all its calls are answered. */
class Run {
  forwarded: Solution['forwarded'] = false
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

  /** The head of the whole body, for the response's headers. */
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
      case undefined: // fewer items than calls: a broken replica left this one out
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

  /** The replica's answer, or that of a client which has the last word. */
  async #confirmed(
    call: Call,
    item: AnswerItem & { kind: 'answered' | 'encoded' },
    head: HeadContext,
  ): Promise<Settled> {
    const { lastWord } = this.#parts
    const json = item.kind === 'answered' ? item.json : item.parts
    if (!lastWord.isWanted(call)) return { json }
    const own = typeof json === 'string' ? json : fromUtf8(joinParts(json))
    this.#limits.asker.explain?.('a client for development confirms each read of state')
    const said = await lastWord.against(own, call, { ...this.#limits, head })
    if (said === undefined) return { json }
    this.forwarded ||= true
    return success(call, said)
  }

  /** The replica cannot know the answer, but a master may. */
  async #instead(
    call: Call,
    item: AnswerItem & { kind: 'forward' },
    { head, from }: Routed & { kind: 'answer' },
  ): Promise<Settled> {
    const status = from.heard()?.status
    const searched = { head, chainFrom: status?.kind === 'status' ? status.chainFrom : 0 }
    if (call.method === 'drover_transactionStatus')
      return this.#fromMaster(call, (params, limits) =>
        this.#parts.transactions.status((params as [string])[0], searched, limits),
      )
    const request = JSON.parse(item.request) as ToForward
    let answer = await this.#ask(request)
    if (answer === undefined && isUnknowable(call.method)) return failure(call, NO_MASTER)
    const isHeld = request.held === true || request.isAtReplica === true
    // A development client may have gone back to a block before the served head.
    if (answer?.isElsewhere && isHeld && this.#parts.lastWord.isWanted(call)) answer = await this.#ask(call)
    // If no client has a block that the replica has, a client will get it, or the replica will learn the
    // state.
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
    this.forwarded ||= true
    return success(call, answer)
  }

  async #ask(call: ToForward): Promise<Forwarded | undefined> {
    const [address, tag] = call.method === 'eth_getTransactionCount' ? (call.params as [string, unknown]) : []
    const answer = await (address !== undefined && tag === 'pending'
      ? this.#parts.transactions.pendingNonce(address, this.#limits)
      : this.#forward(call))
    if (answer !== undefined) this.forwarded = answer.isUpstream ? 'upstream' : this.forwarded || true
    return answer
  }

  /** All answers of a batch stay in memory until its last one has come. */
  async #forward(call: ToForward): Promise<Forwarded | undefined> {
    if (this.#forwardedBytes > FORWARDED_BYTES_MAX) return TOO_LARGE
    const answer = await this.#parts.forward.ask(call, this.#limits)
    this.#forwardedBytes += answer?.json.length ?? 0
    return this.#forwardedBytes > FORWARDED_BYTES_MAX ? TOO_LARGE : answer
  }

  /** The answer that a replica would give, at the head of the rest of the body. */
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

  /** The head of the replica's answers, if there are any. A body that has waited for those does not wait again. */
  #headOfBody(): Promise<HeadContext | undefined> {
    const { router } = this.#parts
    this.#head ??=
      this.#bound?.then((routed) =>
        routed.kind === 'answer' ? routed.head : router.boundNow(this.#limits),
      ) ?? router.head(this.#limits.minBlock, this.#limits.asker)
    return this.#head
  }
}

/** With `data`, the same code names a smaller range, and a retry would not help. */
function asksToRetry(response: string): boolean {
  const { error } = JSON.parse(response) as { readonly error?: RpcError }
  return error?.code === CODE.limit && error.data === undefined
}

/** These methods take no parameters. */
function refusalOfAny(params: unknown): RpcError | undefined {
  try {
    readParams(params)
    return undefined
  } catch (thrown) {
    if (thrown instanceof RpcFailure) return thrown.error
    throw thrown
  }
}

function result(call: Call, quantity: number | bigint): Settled {
  return success(call, { kind: 'result', json: `"0x${quantity.toString(16)}"` })
}

/** In order, at most FORWARDS_AT_ONCE at a time. */
async function inTurns<T, U>(items: readonly T[], work: (item: T) => Promise<U> | U): Promise<U[]> {
  if (items.length === 1) return [await work(items[0] as T)]
  const out: U[] = []
  for (let at = 0; at < items.length; at += FORWARDS_AT_ONCE)
    out.push(...(await Promise.all(items.slice(at, at + FORWARDS_AT_ONCE).map(work))))
  return out
}
