/**
 * Runs the calls of a request *body*, which is a single call or a batch, in geth's order and at one block (P8
 * in docs/internals/promises.md). To *bind* calls is to fix their head, and to *settle* one is to produce its
 * response.
 *
 * A call with a side effect runs after the calls before it and before those after it. The reads between two
 * such calls run concurrently. A read that depends only on the body's head cannot observe the order, so all
 * of those run together as soon as one call needs that head. A call that waits for its transaction to be
 * included, such as `eth_sendRawTransactionSync`, ends a *section* of the body, and the next section is bound
 * to a new head.
 *
 * A node's response may reveal a block above the served head, as `nonce too low` can. It then carries the
 * node's head, and is *held*: delayed until that block is served (forward/hold.ts). That happens at the end
 * of its section, so that the waits overlap and no transaction is delayed.
 *
 * The section's reads are then repeated at the new head, so that all responses agree. They are not if a read
 * could then see the effect of a call that comes after it in the body: a transaction that the new head
 * includes, or a call whose effect is unknown.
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
import { type Denied, deniedBy, isAheadOf, type NodeHead } from '#gateway/forward/node-head.ts'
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
 * Produces the response to each item of a body.
 *
 * @returns the responses in the order of the items. If all responses of the last section were held, so that
 * none was read at the body's head, `head` is the head at which they were released.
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

/**
 * Consecutive calls that are read at one block. A call's `where` is the role that serves it first: a
 * `replica`, the `gateway`, a `master`, which forwards it to its node, or one of the gateway's polled
 * `filter`s.
 */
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
    // Run the calls in steps. A step is one call with a side effect, or a run of reads.
    const steps = splitWhere(this.#calls, (call, next) => hasSideEffect(call) || hasSideEffect(next))
    let isBound = false
    for (const step of steps) {
      if (!isBound && step.some(({ where }) => where !== 'master')) {
        isBound = true
        await this.#bind(step)
      }
      await this.#settle(step.filter((call) => !this.#responses.has(call)))
    }

    // Hold the responses that carry a node's head until that block is served.
    if (!this.#calls.some((call) => this.#clientHeadOf(call))) return undefined
    const areReleased = await this.#holdResponses()
    if (!areReleased) return undefined
    if (this.#calls.every((call) => this.#clientHeadOf(call))) return this.#context.hold.releasedAt

    // The other responses were read at an older head now, so repeat them at the new one if that is safe.
    if (await this.#mayAdvance()) {
      await this.#readAgain()
      await this.#holdStaleReads()
      await this.#holdResponses()
    }
    return undefined
  }

  /**
   * Binds the section to a head, and runs the reads of `step` together with all later reads that depend only
   * on that head. Any of these reads may move the section to a later head, which must happen before the next
   * side effect.
   */
  async #bind(step: readonly Call[]): Promise<void> {
    const { execution, route, devNodeOverride } = this.#context
    const routed = this.#toReplicas.length === 0 ? undefined : await route(this.#toReplicas)
    execution.bind(routed, this.#toReplicas)

    // A later read must wait for its turn if an earlier call can change its result. That is so if it reads
    // the transaction pool, polls for a transaction that this section sends, or is checked against a dev node
    // such as anvil, which is read at its own head.
    const inStep = new Set(step)
    const polls = pollsAfterSend(this.#calls)
    const dependsOnlyOnHead = (call: Call): boolean =>
      !readsPool(call) && !devNodeOverride.isActive(call) && !polls.has(call)
    await this.#settle(
      this.#calls.filter((call) => !hasSideEffect(call) && (inStep.has(call) || dependsOnlyOnHead(call))),
    )

    if (routed !== undefined && 'head' in routed) await this.#holdDenials(routed.head)
    await this.#holdStaleReads()
  }

  /**
   * Checks the *denials* at head `at`, which are the responses that report a block or a hash as not found. If a
   * node has a later block, it waits for that block and repeats the reads (forward/node-head.ts).
   *
   * For example, block 101 is denied at head 100, but a node has it. The read is then repeated once block 101 is
   * served, and fails if that does not happen in time.
   */
  async #holdDenials(at: HeadContext): Promise<void> {
    const { nodeHead, hold, sources, limits } = this.#context
    const denials = this.#denialsAt(at)
    if (nodeHead === undefined || denials.length === 0) return

    const denied = denials.map(({ what }) => what)
    const nodeBlock = await nodeHead.headFor(denied)
    if (nodeBlock === undefined || !isAheadOf(at.head, nodeBlock)) return

    let newestAtNode = nodeBlock.number
    limits.caller.explain?.(`a node already has block ${newestAtNode}`)
    const served = () => sources.head.served() ?? at
    /** Lists the denials of block numbers that a node has, but that are above a head. */
    const tooEarlyAt = ({ head }: HeadContext) =>
      denials.filter(({ what }) => what !== 'hash' && what > head.number && what <= newestAtNode)

    // If a hash was denied, wait only briefly, because the node's block may not have it either.
    if (denied.includes('hash')) await orAborted(nodeHead.waitUnlessStalled(nodeBlock, limits), hold.stopping)

    // A denied block number is known to exist, so wait for it until the hold's deadline.
    while (tooEarlyAt(served()).length > 0 && !hold.isOver()) {
      await hold.untilMoved(served())
      // Read the nodes' head again, because a reorg to a shorter branch may have removed the awaited block.
      if (tooEarlyAt(served()).length > 0)
        newestAtNode = Math.min(newestAtNode, (await nodeHead.headFor(denied))?.number ?? newestAtNode)
    }

    // Repeat the reads if the head has moved, and fail those that would still deny a block which a node has.
    const headAfterWait = served()
    const routingError = isAheadOf(at.head, headAfterWait.head) ? await this.#readAgain() : undefined
    const headOfResponses = routingError ? at : headAfterWait
    for (const { call } of tooEarlyAt(headOfResponses))
      this.#responses.set(call, failure(call, routingError ?? hold.error()))
  }

  /** Lists the reads whose responses report something as not found that a block after `at` may have. */
  #denialsAt(at: HeadContext): { readonly call: Call; readonly what: Denied }[] {
    const sendsTransaction = this.#calls.some(({ method }) => isSubmission(method))
    const denials = []
    for (const call of this.#toReplicas) {
      // Skip a response that carries a node's head, because it already comes from a node.
      if (this.#clientHeadOf(call)) continue

      // Do not delay a transaction for a denied hash, because the nodes usually do not know that hash either.
      const what = deniedBy(call, this.#responses.get(call)?.json, at)
      if (what === undefined || (what === 'hash' && sendsTransaction)) continue
      denials.push({ call, what })
    }
    return denials
  }

  /**
   * Repeats the reads at each new head for as long as some are *stale*: they were forwarded, and have failed
   * because the nodes have moved away from the section's head, as in a reorg. `execution.staleHead` is set
   * while there are such reads.
   */
  async #holdStaleReads(): Promise<void> {
    const { execution, hold, sources } = this.#context
    let routingError: RpcError | undefined
    let tried = execution.staleHead
    while (tried !== undefined && !hold.isOver()) {
      await hold.untilMoved(tried)
      const next = sources.head.served()
      routingError = await this.#readAgain()
      tried = execution.staleHead === undefined ? undefined : next
    }

    // If the gateway could not repeat the stale reads, report that cause instead of their errors, which blame the node.
    const error = hold.shutdownError() ?? routingError
    if (error === undefined) return
    for (const call of execution.staleReads) {
      const stale = this.#responses.get(call)
      if (stale?.retryLater) this.#responses.set(call, { ...stale, ...failure(call, error) })
    }
  }

  /**
   * Waits until no response reveals a block that is not served. Returns false if one had to be replaced by an
   * error.
   */
  async #holdResponses(): Promise<boolean> {
    const { execution, hold } = this.#context
    let lastEffect = this.#lastEffect()
    let isComplete = true

    for (const [i, call] of this.#calls.entries()) {
      if (this.#clientHeadOf(call) === undefined || (await this.#releaseNonce(call))) continue

      // If another block is served at the response's height, the call is sent again. That is not allowed for a
      // call that has already had its effect, or for a read that would then see the effect of a later call.
      const mayRepeat = hasSideEffect(call) ? !this.#tookEffect(call) : i > lastEffect
      const askAgain = () => (mayRepeat ? execution.settle(call) : undefined)
      const held = this.#responses.get(call) as Settled
      const released = await hold.untilServed(held, askAgain)

      // If the response cannot be released and the call has had its effect, fail it with a timeout. The
      // hold's own error asks for a retry, and client libraries would then run the call twice. Clear `atMs`,
      // the time at which the response was ready, so that the wait counts towards the call's latency.
      const hasRun = call.where === 'master' && this.#tookEffect(call)
      const response = released ?? failure(call, hasRun ? TIMED_OUT : hold.error())
      this.#responses.set(call, { ...response, origin: held.origin, atMs: undefined })

      isComplete &&= released !== undefined
      if (this.#tookEffect(call)) lastEffect = Math.max(lastEffect, i)
    }
    return isComplete
  }

  /**
   * Releases the response with a pending nonce without holding it, if the head is stalled below the node's
   * block, so that wallets can still send (P3 in docs/internals/promises.md). Returns whether it has done so.
   */
  async #releaseNonce(call: Call): Promise<boolean> {
    const { nodeHead, limits, hold } = this.#context
    const { clientHead, ...response } = this.#responses.get(call) as Settled
    if (nodeHead === undefined || clientHead === undefined || nonceRequestOf(call) === undefined) return false

    // The wait ends with false if the head is stalled. After any other result, the response is held as usual.
    const isServed = await orAborted(nodeHead.waitUnlessStalled(clientHead, limits), hold.stopping)
    if (isServed !== false) return false

    limits.caller.explain?.(`did not wait for block ${clientHead.number}, because the head is stalled`)
    this.#responses.set(call, { ...response, atMs: undefined })
    return true
  }

  /**
   * Returns true if the reads should be repeated at a later head: a response has revealed a block after the
   * section's head, and no side effect since the first read rules that out.
   */
  async #mayAdvance(): Promise<boolean> {
    const at = (await this.#context.execution.boundTo()).head?.head
    const isAhead = (call: Call): boolean => {
      const block = this.#clientHeadOf(call)
      return at !== undefined && block !== undefined && block.number >= at.number && block.hash !== at.hash
    }
    const ahead = this.#calls.filter(isAhead)

    // A transaction allows the move, because `#readAgain` checks that the new head does not include it. A call
    // that has changed a filter cannot be repeated, so it normally keeps the section at its head. The exception
    // is a block that the rejection of a transaction has revealed. Staying would then give the caller
    // `nonce too low` but no receipt, whereas moving only makes the filter's next poll continue from an earlier
    // block.
    const mayLeaveFilters = ahead.some(({ method }) => isSend(method))
    const allowsMove = (effect: Call): boolean =>
      effect.where === 'filter' ? mayLeaveFilters : isSubmission(effect.method)
    const effects = this.#effectsAfterRead()

    // Do not repeat a dev node's reads after a side effect, because they are read at its own head, which may
    // include it.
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

    // Send the reads again, together with a receipt lookup for each transaction that was sent after one of them.
    const polls = this.#effectsAfterRead().flatMap(receiptCallFor)
    const calls = [...this.#toReplicas, ...polls]
    const routed = calls.length === 0 ? undefined : await route(calls)
    if (routed !== undefined && !('head' in routed)) return execution.routingError(routed.kind)

    // Keep the old responses if the new head may include one of those transactions.
    const items = routed?.kind === 'response' ? routed.response.items : []
    if (routed !== undefined) {
      const polled = { routed, items: items.slice(this.#toReplicas.length) }
      const receipts = await new InternalReader(sources).complete(polls, polled, limits)
      if (!receipts.every(isNoReceipt)) return undefined
    }

    // Replace the responses, and first cancel those that are streams.
    execution.rebind(routed)
    const reads = this.#readsToRepeat(items, routed?.head)
    for (const call of reads) {
      const { json } = this.#responses.get(call) as Settled
      if (typeof json === 'object' && 'cancel' in json) json.cancel()
    }
    await this.#settle(reads)
    return undefined
  }

  /**
   * Lists the settled reads whose responses must be replaced at a new head.
   *
   * @param items the replica's responses to `#toReplicas` at that head
   */
  #readsToRepeat(items: readonly ResponseItem[], at: HeadContext | undefined): Call[] {
    const lastEffect = this.#lastEffect()
    return this.#calls.filter((call, i) => {
      if (hasSideEffect(call) || !this.#responses.has(call)) return false

      // Keep a node's response if a later call of the body has had an effect, because the node's pool or head
      // would now show that effect. Replace it only if a replica can serve the read at the new head.
      const nodeBlock = this.#clientHeadOf(call)
      const isFromPool = readsPool(call) && !foundInBlock(call, this.#responses.get(call) as Settled)
      const wouldSeeLaterEffect = i < lastEffect && (nodeBlock !== undefined || isFromPool)
      if (wouldSeeLaterEffect && !isResponse(items[this.#toReplicas.indexOf(call)])) return false

      // Repeat a response that carries a node's head only if that differs from the new head.
      if (nodeBlock !== undefined) return nodeBlock.hash !== at?.head.hash

      // Repeat any other read unless it goes straight to a master, and so does not depend on the section's head.
      return call.where !== 'master'
    })
  }

  async #settle(calls: readonly Call[]): Promise<void> {
    await mapInChunks(calls, async (call) =>
      this.#responses.set(call, await this.#context.execution.settle(call)),
    )
  }

  /** Returns the node's head that came with the response to a call, if the response depends on that head. */
  #clientHeadOf(call: Call): Settled['clientHead'] {
    return this.#responses.get(call)?.clientHead
  }

  /** Returns the index of the last call that has had a side effect, or -1. */
  #lastEffect(): number {
    return this.#calls.findLastIndex((call) => this.#tookEffect(call))
  }

  /** Lists the side effects that have happened since the first call that depends on the section's head. */
  #effectsAfterRead(): Call[] {
    const first = this.#calls.findIndex(({ where }) => where !== 'master')
    return first < 0 ? [] : this.#calls.slice(first).filter((call) => this.#tookEffect(call))
  }

  /**
   * Returns true if a call has had its side effect. A transaction has not if a block already included it, or
   * if it was rejected, which is the only case in which its response carries the node's head.
   */
  #tookEffect(call: Call): boolean {
    const isRejected = isSubmission(call.method) && this.#clientHeadOf(call) !== undefined
    const response = this.#responses.get(call)
    return hasSideEffect(call) && response !== undefined && !response.wasIncluded && !isRejected
  }
}

function hasSideEffect({ repeatable }: Call): boolean {
  return !repeatable
}

/**
 * Builds the receipt lookup for the transaction that `call` has sent. Returns an empty list if it has sent
 * none.
 */
function receiptCallFor(call: Call): Call[] {
  const hash = isSubmission(call.method) ? transactionHash(call.params) : undefined
  return hash === undefined ? [] : [ownCall('eth_getTransactionReceipt', [hash])]
}

/**
 * Finds the polls for the receipt of a transaction that an earlier call of the same section sends. They must
 * not run before that call, because only a node could answer them then.
 */
function pollsAfterSend(calls: readonly Call[]): ReadonlySet<Call> {
  const isPoll = ({ method }: Call): boolean => method === 'eth_getTransactionReceipt'
  const sent = new Set<unknown>()
  const polls = new Set<Call>()

  for (const call of calls.slice(0, calls.findLastIndex(isPoll) + 1)) {
    const { method, params } = call
    if (isSubmission(method)) sent.add(transactionHash(params))

    const hash: unknown = isPoll(call) && Array.isArray(params) ? params[0] : undefined
    if (typeof hash === 'string' && sent.has(hash.toLowerCase())) polls.add(call)
  }
  return polls
}

/**
 * Returns true if a receipt lookup has found nothing. A replica reports that either as null, or as a
 * `forward` item if the transaction could still be in a block older than its own.
 */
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
  const isStream = typeof json === 'object' && 'next' in json
  if (!hasTrait(method, 'lookup') || isStream) return false

  return (typeof json === 'string' ? json : fromUtf8(joinParts(json))).includes('"blockHash":"0x')
}

/**
 * Allows the body to be bound to a later head than its burst. A burst consists of the WebSocket messages that
 * arrived together, which normally share one head.
 */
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
