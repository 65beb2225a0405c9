/**
 * *Holds* a response, which means delaying it, until the served head has caught up with the node that gave
 * it. Nodes are usually ahead of that head. Each *body*, which is a single call or a batch, has one `Hold`.
 *
 * A response that is not pinned to a served block, such as a rejection by the pool or a read of `pending`,
 * comes with the node's head. It is held until that block is on the served chain, because the caller's next
 * request could otherwise contradict it (P3 in docs/internals/promises.md). The gateways of a group serve a
 * head only after all have stopped serving the previous one, so this is true at each of them. If another
 * block is served at that height, the call is sent again.
 *
 * The same time budget covers a pinned read whose block a reorg has removed from the nodes' chain. That read
 * waits for the next served head, at which its body is repeated.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { orAborted } from '#base/lib/abort.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import type { Clock } from '#base/io/clock.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import type { RpcError } from '#ethereum/rpc/server/errors.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { type BodyRequester, resultOf } from '#ethereum/rpc/subscriptions/read-block.ts'
import type { Head } from '#gateway/head/head.ts'
import { gatewayLimits, OVERFLOW_WAIT_MS } from '#gateway/limits.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import {
  answerOf,
  type CallLimits,
  type HoldBudget,
  type Reply,
  type RouteLoop,
} from '#gateway/routing/route-loop.ts'
import type { Settled } from '#gateway/calls/calls.ts'
import { headId } from '#ethereum/chain/block/decided-head.ts'

/** How long a body waits for a new head before it is repeated anyway. */
const NEW_HEAD_WAIT_MS = 1_000
/**
 * The part of the remaining request timeout that a hold leaves unused, so that the body can still be read
 * once more.
 */
const LAST_ATTEMPT = { share: 0.25, maxMs: 2_000 }

interface Deps {
  readonly head: Pick<Head, 'served' | 'wait' | 'watch'>
  readonly loop: RouteLoop
  readonly read: BodyRequester
  readonly clock: Clock
  readonly metrics: GatewayMetrics
  /** Ends all holds, so that the other responses of their batches are not lost in a shutdown. */
  readonly stopping: AbortSignal
}

/** Opens the hold of one body. All its waits share one deadline. */
export type OpenHold = (limits: CallLimits) => Hold

export function createHolds(deps: Deps): OpenHold {
  const slots = new Semaphore(gatewayLimits.heldRequestsMax.value, { fairShare: true })
  const shared = { ...deps, slots, isOnChain: createChainCheck(deps.read) }
  return (limits) => new Hold(limits, shared)
}

/**
 * Tests whether a block is on the chain of a served head. Resolves to undefined if no replica has responded.
 */
type ChainCheck = (block: BlockRef, served: HeadContext) => Promise<boolean | undefined>
type HoldDeps = Deps & { readonly slots: Semaphore; readonly isOnChain: ChainCheck }

/** The waits of one body for the served head. Call `close` when the body is done. */
export class Hold implements HoldBudget {
  readonly stopping: AbortSignal
  /** The served head at which the last response was released. */
  releasedAt: HeadContext | undefined

  readonly #limits: CallLimits
  readonly #deps: HoldDeps

  /** The deadline of all waits. The first wait sets it. */
  #endMs: number | undefined
  /** Whether this hold is among the `heldRequestsMax` that may wait for their full time. */
  #hasSlot = false
  /** Set if the last response was held only because no replica could confirm its block. */
  #lacksReplica = false

  constructor(limits: CallLimits, deps: HoldDeps) {
    this.stopping = deps.stopping
    this.#limits = limits
    this.#deps = deps
  }

  /**
   * Returns a response once the node's head that came with it is on the served chain, or undefined at the
   * deadline.
   *
   * @param askAgain repeats the call if the node's head turns out to be on another branch, or returns
   * undefined if the call must not be repeated
   */
  async untilServed(
    first: Settled,
    askAgain: () => Promise<Settled> | Settled | undefined,
  ): Promise<Settled | undefined> {
    const { head, loop, isOnChain } = this.#deps
    let last = first

    // Wrap a response for the routing loop (see below). `reveals` is the number of the node's head that came
    // with it.
    const replyWith = (value: Settled): Reply<Settled> => {
      const reveals = value.clientHead?.number
      if ((reveals ?? 0) > (head.served()?.head.number ?? 0))
        this.#limits.caller.explain?.(`waited until block ${reveals} was served`)
      this.#lacksReplica = false
      last = value
      return { kind: 'answer', value, reveals }
    }

    const send = async (): Promise<Reply<Settled>> => {
      // Check the last response again before repeating the call, because the head may have moved to its
      // branch.
      if (last !== first && (await confirm(last)).kind === 'answer') return { kind: 'answer', value: last }
      const next = this.isOver() ? undefined : await askAgain()
      return next === undefined ? { kind: 'refused' } : replyWith(next)
    }

    const confirm = async (value: Settled): Promise<Reply<Settled>> => {
      const served = head.served() as HeadContext
      const isServed = await isOnChain(value.clientHead as BlockRef, served)
      this.#lacksReplica = isServed === undefined

      // Repeat the call at once after the first mismatch. If the node is still on another branch then, the
      // served chain has yet to follow a reorg. Name the served head in `left`, which makes the loop wait for
      // another one.
      if (!isServed) return { kind: 'left', left: value === first ? undefined : headId(served) }

      this.releasedAt = served
      return { kind: 'answer', value }
    }

    // Leave the waiting to the gateway's routing loop, which sends and retries requests, and present `first`
    // to it as the answer of an attempt at a single node. The loop waits until the served head is as high as
    // `reveals`, then calls `confirm`, and calls `send` if that fails.
    const source = { id: 'node', tier: 'node', state: 'ready', sinceMs: 0, send } as const
    const attempts = [{ source, sentMs: 0, endedMs: 0, outcome: replyWith(first) }]
    const view = () => ({ sources: [source] })
    return answerOf(
      await loop.run({ limits: this.#limits, head, hold: this, followsHead: true, attempts, view, confirm }),
    )
  }

  /** Waits briefly until a head other than `from` is served. */
  async untilMoved(from: HeadContext): Promise<void> {
    const { head, clock } = this.#deps
    const { signal, explain } = this.#limits.caller
    const hasMoved = () => headId(head.served()) !== headId(from) || undefined
    explain?.(`the node has left block ${from.head.number}: waited for a new head`)

    await orAborted(
      head.wait(hasMoved, Math.min(this.enter(), clock.nowMs() + NEW_HEAD_WAIT_MS), signal),
      this.stopping,
    )
  }

  /** Returns the error for a response that `untilServed` has not released. */
  error(): RpcError {
    const served = this.#deps.head.served()?.head.number
    const reason = 'this response depends on a block that is not served'
    const detail = served === undefined ? reason : `${reason}; the head is block ${served}`
    return (
      this.shutdownError() ??
      (this.#lacksReplica ? retryError('no_replica') : retryError('client_ahead', detail))
    )
  }

  /** Returns an error if a shutdown has ended the hold. */
  shutdownError(): RpcError | undefined {
    return this.#deps.stopping.aborted ? retryError('shutting_down') : undefined
  }

  /** Stops counting this hold against the limit on held requests. */
  close(): void {
    if (this.#hasSlot) this.#deps.slots.release(this.#limits.caller.callerKey)
  }

  /** Returns true if the deadline has passed, the caller has disconnected, or the gateway is stopping. */
  isOver(): boolean {
    const { clock, stopping } = this.#deps
    return (
      clock.nowMs() >= (this.#endMs ?? Infinity) || this.#limits.caller.signal.aborted || stopping.aborted
    )
  }

  /** Starts the hold if it has not started, and returns its deadline. That is short if too many requests are held. */
  enter(): number {
    const { slots, clock, metrics } = this.#deps
    const { untilMs, caller } = this.#limits
    const nowMs = clock.nowMs()

    if (this.#endMs === undefined) {
      metrics.heldRequests.add(1)
      this.#hasSlot = slots.tryAcquire(caller.callerKey)
      const endMs = untilMs - Math.min(LAST_ATTEMPT.maxMs, LAST_ATTEMPT.share * (untilMs - nowMs))
      this.#endMs = this.#hasSlot ? endMs : Math.min(endMs, nowMs + OVERFLOW_WAIT_MS)
    }

    return this.stopping.aborted ? -Infinity : this.#endMs
  }
}

/**
 * Creates the test of whether a block at or below a served head is on its chain. Concurrent requests share
 * its header reads.
 */
function createChainCheck(read: BodyRequester): ChainCheck {
  const reads = new WeakMap<HeadContext, Map<number, Promise<string | undefined>>>()
  const headerAt = async (number: number): Promise<string | undefined> => {
    const call = { jsonrpc: '2.0', id: 1, method: 'eth_getHeaderByNumber', params: [quantityText(number)] }
    return resultOf(await read(utf8(JSON.stringify(call)), new AbortController().signal))
  }

  return async ({ number, hash }, served) => {
    if (number >= served.head.number) return hash === served.head.hash

    const headers = reads.get(served) ?? new Map<number, Promise<string | undefined>>()
    const header = headers.get(number) ?? headerAt(number)
    reads.set(served, headers.set(number, header))

    const json = await header
    if (json === undefined) {
      headers.delete(number)
      return undefined
    }

    // Accept a block for which the replica has no header, because that block is older than the replica's
    // first one.
    return json === 'null' || JSON.parse(json).hash === hash
  }
}
