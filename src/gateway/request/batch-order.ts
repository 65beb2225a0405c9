/**
 * Runs the calls of a body in geth's order, and at one block (P8 in docs/internals/promises.md).
 *
 * A call with a side effect runs after the calls before it and before those after it. The reads between two such
 * calls run concurrently. A read that depends only on the body's head cannot observe the order, so all of those run
 * together as soon as one call needs that head. Only a call that waits for inclusion ends this section of the body,
 * and the next one is bound to a new head.
 *
 * Responses that are ahead of the served head are held at the end of their section (forward/hold.ts), so that their
 * waits overlap and no transaction is delayed. The reads are then repeated at the new head, unless they would see the
 * effect of a later call there: a transaction of the body that this head includes, or a call whose effect is unknown.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { orAborted } from '#base/lib/abort.ts'
import { fromUtf8, joinParts } from '#base/lib/bytes.ts'
import { type RpcError, TIMED_OUT } from '#ethereum/rpc/server/errors.ts'
import { hasTrait, isSend, isSubmission } from '#ethereum/rpc/methods/method-table.ts'
import { needOf } from '#ethereum/rpc/methods/need.ts'
import { hasNullResult } from '#ethereum/rpc/server/response-error.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import type { BatchExecution, RequestLimits } from './batch-execution.ts'
import type { CallRouteDeps } from '#gateway/forward/call-route.ts'
import { type Call, failure, isSettled, mapInChunks, ownCall, type Settled } from '#gateway/calls/calls.ts'
import type { DevNodeOverride } from '#gateway/forward/dev-node-override.ts'
import type { Hold } from '#gateway/forward/hold.ts'
import { InternalReader } from '#gateway/forward/internal-reads.ts'
import { deniedBy, isAheadOf, type NodeHead } from '#gateway/forward/node-head.ts'
import type { RouteResult } from '#gateway/routing/router.ts'
import { transactionHash } from '#gateway/transactions/raw-transaction.ts'
import { nonceRequestOf } from '#gateway/transactions/next-nonce.ts'

const WAITS_FOR_INCLUSION = /^eth_send\w*Sync$/

export interface BatchContext {
  readonly devNodeOverride: DevNodeOverride
  readonly nodeHead: NodeHead | undefined
  readonly sources: CallRouteDeps
  readonly execution: BatchExecution
  readonly limits: RequestLimits
  /** Sends calls to a replica at the head that a new request would get. */
  readonly route: (calls: readonly Call[]) => Promise<RouteResult>
}

/**
 * Settles each item of a body.
 *
 * @returns the responses in the order of the items and, if none was read at the body's head, the head that they waited for
 */
export async function runInOrder(
  items: readonly (Call | Settled)[],
  context: BatchContext,
): Promise<{ readonly settled: readonly Settled[]; readonly head: HeadContext | undefined }> {
  const calls = items.filter((item): item is Call => !isSettled(item))
  const responses = new Map<Call, Settled>()
  const { hold } = context.execution
  let head: HeadContext | undefined
  try {
    for (const section of splitWhere(calls, ({ method }) => WAITS_FOR_INCLUSION.test(method))) {
      if (responses.size > 0) leaveBurst(context.limits)
      head = await new Section(section, responses, { ...context, hold }).run()
    }
  } finally {
    hold.close()
  }
  return { settled: items.map((item) => (isSettled(item) ? item : (responses.get(item) as Settled))), head }
}

/** Consecutive calls that are read at one block. */
class Section {
  readonly #calls: readonly Call[]
  readonly #toReplicas: readonly Call[]
  readonly #responses: Map<Call, Settled>
  readonly #context: BatchContext & { readonly hold: Hold }

  constructor(
    calls: readonly Call[],
    responses: Map<Call, Settled>,
    context: BatchContext & { readonly hold: Hold },
  ) {
    this.#calls = calls
    this.#toReplicas = calls.filter(({ where }) => where === 'replica')
    this.#responses = responses
    this.#context = context
  }

  /** Settles the calls. If all their responses were held, returns the head at which they were released. */
  async run(): Promise<HeadContext | undefined> {
    const steps = splitWhere(this.#calls, (call, next) => hasSideEffect(call) || hasSideEffect(next))
    let isBound = false
    for (const step of steps) {
      if (!isBound && step.some(({ where }) => where !== 'master')) {
        isBound = true
        await this.#bind(step)
      }
      await this.#settle(step.filter((call) => !this.#responses.has(call)))
    }
    if (!this.#calls.some((call) => this.#clientHeadOf(call)) || !(await this.#holdResponses()))
      return undefined
    if (this.#calls.every((call) => this.#clientHeadOf(call))) return this.#context.hold.releasedAt
    if (await this.#mayAdvance()) {
      await this.#readAgain()
      await this.#holdStaleReads()
      await this.#holdResponses()
    }
    return undefined
  }

  /** Fixes the head before any further side effect, by running the reads that may still move it. */
  async #bind(step: readonly Call[]): Promise<void> {
    const { execution, route, devNodeOverride } = this.#context
    const routed = this.#toReplicas.length === 0 ? undefined : await route(this.#toReplicas)
    execution.bind(routed, this.#toReplicas)
    const isDue = new Set(step)
    const polls = pollsAfterSend(this.#calls)
    const isPinned = (call: Call): boolean =>
      !readsPool(call) && !devNodeOverride.isActive(call) && !polls.has(call)
    await this.#settle(
      this.#calls.filter((call) => !hasSideEffect(call) && (isDue.has(call) || isPinned(call))),
    )
    if (routed !== undefined && 'head' in routed) await this.#holdDenials(routed.head)
    await this.#holdStaleReads()
  }

  /** Repeats the reads at a later head if one has denied something that a node may have (forward/node-head.ts). */
  async #holdDenials(at: HeadContext): Promise<void> {
    const { nodeHead, hold, sources, limits } = this.#context
    // A hash is usually unknown to the nodes too, which is no reason to delay a transaction.
    const sends = this.#calls.some(({ method }) => isSubmission(method))
    const denials = this.#toReplicas.flatMap((call) => {
      // A response with a node's head is that node's own.
      const what = this.#clientHeadOf(call) ? undefined : deniedBy(call, this.#responses.get(call)?.json, at)
      return what === undefined || (what === 'hash' && sends) ? [] : { call, what }
    })
    if (nodeHead === undefined || denials.length === 0) return
    const denied = denials.map(({ what }) => what)
    const block = await nodeHead.headFor(denied)
    if (block === undefined || !isAheadOf(at.head, block)) return
    let newest = block.number
    limits.caller.explain?.(`a node already has block ${newest}`)
    const served = () => sources.head.served() ?? at
    const tooEarlyAt = ({ head }: HeadContext) =>
      denials.filter(({ what }) => what !== 'hash' && what > head.number && what <= newest)
    if (denied.includes('hash')) await orAborted(nodeHead.waitUnlessStalled(block, limits), hold.stopping)
    while (tooEarlyAt(served()).length > 0 && !hold.isOver()) {
      await hold.untilMoved(served())
      // A reorg to a shorter branch may have removed the block.
      if (tooEarlyAt(served()).length > 0)
        newest = Math.min(newest, (await nodeHead.headFor(denied))?.number ?? newest)
    }
    const reached = served()
    const routingError = isAheadOf(at.head, reached.head) ? await this.#readAgain() : undefined
    for (const { call } of tooEarlyAt(routingError ? at : reached))
      this.#responses.set(call, failure(call, routingError ?? hold.error()))
  }

  async #holdStaleReads(): Promise<void> {
    const { execution, hold, sources } = this.#context
    let routingError: RpcError | undefined
    let tried = execution.staleHead
    while (tried !== undefined && !hold.isOver()) {
      await hold.untilMoved(tried)
      const next = sources.head.served()
      routingError = await this.#readAgain()
      tried = execution.staleHead && next
    }
    // The errors of these reads blame the node, but it was the gateway that could not repeat them.
    const error = hold.shutdownError() ?? routingError
    if (error === undefined) return
    for (const call of execution.staleReads) {
      const stale = this.#responses.get(call)
      if (stale?.retryLater) this.#responses.set(call, { ...stale, ...failure(call, error) })
    }
  }

  /** Waits until no response reveals a block that is not served. Returns false if one had to be replaced by an error. */
  async #holdResponses(): Promise<boolean> {
    const { execution, hold } = this.#context
    let lastEffect = this.#lastEffect()
    let isComplete = true
    for (const [i, call] of this.#calls.entries()) {
      if (this.#clientHeadOf(call) === undefined || (await this.#releaseNonce(call))) continue
      // A second read must not see the effect of a later call, and a second effect must not happen.
      const mayRepeat = hasSideEffect(call) ? !this.#tookEffect(call) : i > lastEffect
      const askAgain = () => (mayRepeat ? execution.settle(call) : undefined)
      const held = this.#responses.get(call) as Settled
      const released = await hold.untilServed(held, askAgain)
      // Client libraries retry after the hold's own error.
      const hasRun = call.where === 'master' && this.#tookEffect(call)
      // Without `atMs`, the time in the hold counts towards the call's latency.
      this.#responses.set(call, {
        ...(released ?? failure(call, hasRun ? TIMED_OUT : hold.error())),
        origin: held.origin,
        atMs: undefined,
      })
      isComplete &&= released !== undefined
      if (this.#tookEffect(call)) lastEffect = Math.max(lastEffect, i)
    }
    return isComplete
  }

  /** Releases a pending nonce if the head is stalled below its block, so that wallets can still send (P3). */
  async #releaseNonce(call: Call): Promise<boolean> {
    const { nodeHead, limits, hold } = this.#context
    const { clientHead, ...response } = this.#responses.get(call) as Settled
    if (nodeHead === undefined || clientHead === undefined || nonceRequestOf(call) === undefined) return false
    const isServed = await orAborted(nodeHead.waitUnlessStalled(clientHead, limits), hold.stopping)
    if (isServed !== false) return false
    limits.caller.explain?.(`did not wait for block ${clientHead.number}, because the head is stalled`)
    this.#responses.set(call, { ...response, atMs: undefined })
    return true
  }

  /** Returns true if a response has revealed a block after the section's head, and the side effects let the reads follow. */
  async #mayAdvance(): Promise<boolean> {
    const at = (await this.#context.execution.boundTo()).head?.head
    const isAhead = (call: Call): boolean => {
      const block = this.#clientHeadOf(call)
      return at !== undefined && block !== undefined && block.number >= at.number && block.hash !== at.hash
    }
    const ahead = this.#calls.filter(isAhead)
    // A filter continues from the earlier block and loses nothing, but `nonce too low` without a receipt is a loss.
    const mayLeaveFilters = ahead.some(({ method }) => isSend(method))
    const allowsMove = (effect: Call): boolean =>
      effect.where === 'filter' ? mayLeaveFilters : isSubmission(effect.method)
    const effects = this.#effectsAfterRead()
    // A dev node's state is read at its own head.
    if (effects.length > 0 && this.#toReplicas.some(this.#context.devNodeOverride.isActive)) return false
    return ahead.length > 0 && effects.every(allowsMove)
  }

  /**
   * Binds the section to the current head, and repeats the reads that depend on a head. Does nothing if that head
   * includes a transaction that was sent after one of them.
   *
   * @returns an error if no replica has responded
   */
  async #readAgain(): Promise<RpcError | undefined> {
    const { execution, route, limits, sources } = this.#context
    leaveBurst(limits)
    const polls = this.#effectsAfterRead().flatMap(receiptCallFor)
    const calls = [...this.#toReplicas, ...polls]
    const routed = calls.length === 0 ? undefined : await route(calls)
    if (routed !== undefined && !('head' in routed)) return execution.routingError(routed.kind)
    const items = routed?.kind === 'response' ? routed.response.items : []
    const polled = routed && { routed, items: items.slice(this.#toReplicas.length) }
    if (polled && !(await new InternalReader(sources).complete(polls, polled, limits)).every(isNoReceipt))
      return undefined
    execution.rebind(routed)
    const lastEffect = this.#lastEffect()
    const reads = this.#calls.filter((call, i) => {
      if (hasSideEffect(call) || !this.#responses.has(call)) return false
      const block = this.#clientHeadOf(call)
      const isFromPool = readsPool(call) && !foundInBlock(call, this.#responses.get(call) as Settled)
      // The node's pool or head would now show the later transaction.
      const isTooLate = i < lastEffect && (block !== undefined || isFromPool)
      if (isTooLate && !isResponse(items[this.#toReplicas.indexOf(call)])) return false
      return block === undefined ? call.where !== 'master' : block.hash !== routed?.head.head.hash
    })
    for (const call of reads) {
      const { json } = this.#responses.get(call) as Settled
      if (typeof json === 'object' && 'cancel' in json) json.cancel()
    }
    await this.#settle(reads)
    return undefined
  }

  async #settle(calls: readonly Call[]): Promise<void> {
    await mapInChunks(calls, async (call) =>
      this.#responses.set(call, await this.#context.execution.settle(call)),
    )
  }

  #clientHeadOf(call: Call): Settled['clientHead'] {
    return this.#responses.get(call)?.clientHead
  }

  #lastEffect(): number {
    return this.#calls.findLastIndex((call) => this.#tookEffect(call))
  }

  /** Lists the side effects that have happened since the first call that depends on the section's head. */
  #effectsAfterRead(): Call[] {
    const first = this.#calls.findIndex(({ where }) => where !== 'master')
    return first < 0 ? [] : this.#calls.slice(first).filter((call) => this.#tookEffect(call))
  }

  /** Of the responses to a transaction, only a rejection comes with the node's head. */
  #tookEffect(call: Call): boolean {
    const isRejected = isSubmission(call.method) && this.#clientHeadOf(call) !== undefined
    const response = this.#responses.get(call)
    return hasSideEffect(call) && response !== undefined && !response.wasIncluded && !isRejected
  }
}

function hasSideEffect({ repeatable }: Call): boolean {
  return !repeatable
}

/** Builds the call that tells whether a head includes the transaction that `call` has sent, if it has sent one. */
function receiptCallFor(call: Call): Call[] {
  const hash = isSubmission(call.method) ? transactionHash(call.params) : undefined
  return hash === undefined ? [] : [ownCall('eth_getTransactionReceipt', [hash])]
}

/**
 * Finds the polls for the receipt of a transaction that an earlier call sends. Before that call, only a node
 * can answer them.
 */
function pollsAfterSend(calls: readonly Call[]): ReadonlySet<Call> {
  const isPoll = ({ method }: Call): boolean => method === 'eth_getTransactionReceipt'
  const sent = new Set<unknown>()
  const polls = new Set<Call>()
  for (const call of calls.slice(0, calls.findLastIndex(isPoll) + 1)) {
    const { method, params } = call
    if (isSubmission(method)) sent.add(transactionHash(params))
    if (
      isPoll(call) &&
      Array.isArray(params) &&
      typeof params[0] === 'string' &&
      sent.has(params[0].toLowerCase())
    )
      polls.add(call)
  }
  return polls
}

/** A replica forwards the lookup of a transaction that is in none of its blocks. */
function isNoReceipt(item: ResponseItem): boolean {
  if (item.kind === 'forward') return item.reason === 'old_block'
  return item.kind === 'responded' && hasNullResult(item.json)
}

function isResponse(item: ResponseItem | undefined): boolean {
  return item?.kind === 'responded' || item?.kind === 'encoded'
}

/** Returns true if the result of a read may change when a transaction is sent. */
function readsPool(call: Call): boolean {
  return call.where === 'master' || hasTrait(call.method, 'readsPool') || needOf(call).isPending
}

/** Returns true if a lookup has found its transaction in a block, which a reorg may have removed since. */
function foundInBlock({ method }: Call, { json = '' }: Settled): boolean {
  if (!hasTrait(method, 'lookup') || (typeof json === 'object' && 'next' in json)) return false
  return (typeof json === 'string' ? json : fromUtf8(joinParts(json))).includes('"blockHash":"0x')
}

/** Lets the body be bound to a later head than the WebSocket messages that arrived with it. */
function leaveBurst({ caller }: RequestLimits): void {
  if (caller.burst !== undefined) caller.burst.head = undefined
}

/** Splits calls into runs, between each two neighbours for which `isBoundary` is true. */
function splitWhere(calls: readonly Call[], isBoundary: (call: Call, next: Call) => boolean): Call[][] {
  const runs: Call[][] = []
  for (const call of calls) {
    const run = runs.at(-1)
    if (run === undefined || isBoundary(run.at(-1) as Call, call)) runs.push([call])
    else run.push(call)
  }
  return runs
}
