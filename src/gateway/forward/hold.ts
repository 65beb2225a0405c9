/**
 * Holds a request until the served head has followed the execution clients, which are usually ahead of it.
 *
 * A response that is not pinned to a served block, such as a rejection by the pool or a read of `pending`, comes
 * with the client's head. It is held until that block is on the served chain, because the caller's next request
 * would otherwise deny what it revealed (P3 in docs/internals/promises.md). The gateways of a group serve a head only after
 * all have given up the previous one, so this holds at each of them. If another block is served at that height, the
 * call is sent again.
 *
 * A pinned read is stale if the clients have left its block: reth forgets a block as soon as a reorg removes it,
 * and by default proves only its own head. It waits for the next served head, and is repeated there.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import { orAborted } from '#lib/abort.ts'
import { Backoff } from '#lib/backoff.ts'
import { utf8 } from '#lib/bytes.ts'
import { Semaphore } from '#lib/semaphore.ts'
import type { Clock } from '#io/clock.ts'
import { quantityText } from '#rpc/encode/encode.ts'
import type { RpcError } from '#rpc/errors.ts'
import { retryError } from '#rpc/retry-reasons.ts'
import { type BodyRequester, resultOf } from '#rpc/subscriptions/read-block.ts'
import type { Head } from '#gateway/head/head.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { Settled } from './calls.ts'
import type { CallLimits } from './endpoint.ts'
import type { ForwardRequest } from './master-request.ts'
import { type MasterSelector, masterStatus } from './master-selector.ts'
import { mayReadAhead } from './read-ahead.ts'

/**
 * A client may also return to the served chain, as after a restart, and the served head then stays. These retries
 * back off, because they compete with the master's calls for the new branch.
 */
const RETRY = { minMs: 1_000, maxMs: 8_000 }
/** The delay before a body is repeated if no replica had the new head. */
const REBIND_MS = 50
/** The part of the remaining request timeout that is reserved for a body's last attempt. */
const LAST_ATTEMPT = { share: 0.25, maxMs: 2_000 }
/** The longest wait beyond `heldRequestsMax`. It outlasts the usual lag, but frees the slots if the head is stalled. */
const OVERFLOW_WAIT_MS = 5_000

interface Deps {
  readonly head: Pick<Head, 'served' | 'wait'>
  readonly masters: Pick<MasterSelector, 'ordered' | 'stalled'>
  readonly read: BodyRequester
  readonly clock: Clock
  readonly metrics: GatewayMetrics
  /** Ends all holds, so that the other responses of their batches are not lost in a shutdown. */
  readonly stopping: AbortSignal
}

export interface Holds {
  /** Makes a call report the head of whoever serves it, unless it is pinned to the served chain. */
  watch(call: ForwardRequest): ForwardRequest
  /** Opens the hold of one body. All its waits share one deadline. */
  open(limits: CallLimits): Hold
}

export function createHolds(deps: Deps): Holds {
  const slots = new Semaphore(gatewayLimits.heldRequestsMax.value, { fairShare: true })
  const shared = { ...deps, slots, isOnChain: createChainCheck(deps.read) }
  return {
    watch(call) {
      const served = deps.head.served()
      if (served === undefined) return { ...call, reportHeadFrom: 0 }
      if (!mayReadAhead(call, served.head.number)) return call
      // No replica has searched the blocks before `chainFrom`, and no reorg reaches the finalized ones.
      const searchedFrom = Math.min(call.chainFrom ?? 0, served.head.number + 1)
      return { ...call, reportHeadFrom: Math.max(searchedFrom, served.finalized.number + 1) }
    },
    open: (limits) => new Hold(limits, shared),
  }
}

/** Resolves to undefined if no replica has responded. */
type ChainCheck = (block: BlockRef, served: HeadContext) => Promise<boolean | undefined>
type HoldDeps = Deps & { readonly slots: Semaphore; readonly isOnChain: ChainCheck }

export class Hold {
  /** The served head at which the last response was released. */
  releasedAt: HeadContext | undefined
  readonly #limits: CallLimits
  readonly #deps: HoldDeps
  readonly #retry = new Backoff(RETRY)
  /** Set by the first wait. */
  #endMs: number | undefined
  #hasSlot = false
  /** Set if the last response was held only because no replica could confirm its block. */
  #lacksReplica = false

  constructor(limits: CallLimits, deps: HoldDeps) {
    this.#limits = limits
    this.#deps = deps
  }

  /**
   * Returns a response once the client's head that came with it is served, or undefined at the deadline.
   *
   * @param askAgain repeats the call, or returns undefined if it must not be repeated
   */
  async untilServed(
    first: Settled,
    askAgain: () => Promise<Settled> | Settled | undefined,
  ): Promise<Settled | undefined> {
    const { head, isOnChain } = this.#deps
    let settled: Settled | undefined = first
    while (settled?.clientHead !== undefined) {
      const block: BlockRef = settled.clientHead
      const reached = (): HeadContext | undefined => {
        const now = head.served()
        return now !== undefined && now.head.number >= block.number ? now : undefined
      }
      this.#lacksReplica = false
      let served = reached() ?? (await this.#wait(reached, `waited until block ${block.number} was served`))
      if (served === undefined) return undefined
      // If the client insists on another branch, it is the served chain that has yet to follow a reorg.
      if (settled !== first && !(await isOnChain(block, served))) {
        await this.#waitForMove(served)
        served = reached()
      }
      const isServed = served !== undefined && (await isOnChain(block, served))
      if (isServed) {
        this.releasedAt = served
        return settled
      }
      this.#lacksReplica = isServed === undefined
      settled = this.#isOver() ? undefined : await askAgain()
    }
    return settled
  }

  /**
   * Repeats the reads of a body until none is stale, or until its deadline is near.
   *
   * @param repeat reads the body again, and returns its head if it has stale reads there too
   */
  async whileStale(first: HeadContext, repeat: () => Promise<HeadContext | undefined>): Promise<void> {
    const { head, masters, clock } = this.#deps
    const hasClient = [...masters.ordered(), ...masters.stalled()].some(
      (link) => (masterStatus(link.lastStatus()?.status)?.client.number ?? -1) >= first.finalized.number,
    )
    // No reorg goes below the finalized block. Such a client is syncing, which takes longer than a request.
    let stale = hasClient ? first : undefined
    while (stale !== undefined && !this.#isOver()) {
      const position: number = stale.position
      await this.#waitForMove(stale)
      if (this.#limits.caller.signal.aborted) return
      stale = await repeat()
      if (stale?.position === position && head.served()?.position !== position) await clock.sleep(REBIND_MS)
    }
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

  close(): void {
    if (this.#hasSlot) this.#deps.slots.release(this.#limits.caller.client)
  }

  #isOver(): boolean {
    const { clock, stopping } = this.#deps
    return (
      clock.nowMs() >= (this.#endMs ?? Infinity) || this.#limits.caller.signal.aborted || stopping.aborted
    )
  }

  async #waitForMove(from: HeadContext): Promise<void> {
    const hasMoved = () => this.#deps.head.served()?.position !== from.position || undefined
    const why = `the execution client has left block ${from.head.number}: waited for a new head`
    await this.#wait(hasMoved, why, this.#retry.nextMs())
  }

  #wait<T>(ready: () => T | undefined, why: string, timeMaxMs = Infinity): Promise<T | undefined> {
    const { head, slots, clock, metrics, stopping } = this.#deps
    const { untilMs, caller } = this.#limits
    const nowMs = clock.nowMs()
    if (this.#endMs === undefined) {
      metrics.heldRequests.add(1)
      this.#hasSlot = slots.tryAcquire(caller.client)
      const endMs = untilMs - Math.min(LAST_ATTEMPT.maxMs, LAST_ATTEMPT.share * (untilMs - nowMs))
      this.#endMs = this.#hasSlot ? endMs : Math.min(endMs, nowMs + OVERFLOW_WAIT_MS)
    }
    caller.explain?.(why)
    if (stopping.aborted) return Promise.resolve(ready())
    return orAborted(head.wait(ready, Math.min(this.#endMs, nowMs + timeMaxMs), caller.signal), stopping)
  }
}

/** Returns the test of whether a block at or below a served head is on its chain. Requests share its reads. */
function createChainCheck(read: BodyRequester): ChainCheck {
  const reads = new WeakMap<HeadContext, Map<number, Promise<string | undefined>>>()
  const headerAt = async (number: number): Promise<string | undefined> => {
    const call = { jsonrpc: '2.0', id: 1, method: 'eth_getHeaderByNumber', params: [quantityText(number)] }
    return resultOf(await read(utf8(JSON.stringify(call)), new AbortController().signal))
  }
  return async ({ number, hash }, served) => {
    if (number === served.head.number) return hash === served.head.hash
    const headers = reads.get(served) ?? new Map<number, Promise<string | undefined>>()
    const header = headers.get(number) ?? headerAt(number)
    reads.set(served, headers.set(number, header))
    const json = await header
    if (json === undefined) {
      headers.delete(number)
      return undefined
    }
    // A replica has no header of a block from before its feed.
    return json === 'null' || JSON.parse(json).hash === hash
  }
}
