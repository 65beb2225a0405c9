/**
 * The concurrency cap on the calls that a master forwards to its node, for all gateways and replicas
 * together. Each call holds one *permit* while it runs.
 *
 * An eighth of the permits is reserved for transactions, and another eighth for proofs, nonces and receipts,
 * so that other reads delay neither wallets nor replicas. The remaining permits are open to every call, and
 * are shared fairly, so that one caller cannot hold all of them with slow calls. A caller's *light* reads,
 * those of one block or account, queue separately, so that they do not wait behind its slow calls.
 *
 * *Bulk* calls, with which replicas fetch old blocks in the background, use at most a quarter of the cap, and
 * only permits that no other call is waiting for. *Heavy* calls, such as traces and log searches, have a
 * *weight* that reflects their cost. The weights of those that run at once add up to at most half of the cap.
 */
import { anySignal } from '#base/lib/abort.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import { isSend, methodOf } from '#ethereum/rpc/methods/method-table.ts'

const RESERVED_SHARE = 1 / 8
const BULK_SHARE = 1 / 4
const HEAVY_SHARE = 1 / 2
const URGENT_READS = /^(eth_get(Proof|TransactionCount|TransactionReceipt)|debug_executionWitness)$/

/**
 * Hands out the permits for forwarded calls. Its queues have no limit, because each link limits its requests
 * in flight.
 */
export class ForwardPermits {
  readonly #open: Semaphore
  readonly #transactions: Semaphore
  readonly #urgentReads: Semaphore
  readonly #bulk: Semaphore
  readonly #heavy: Semaphore

  /** @param callsMax at least 3 */
  constructor(callsMax: number) {
    const reserved = Math.ceil(RESERVED_SHARE * callsMax)
    this.#open = new Semaphore(callsMax - 2 * reserved, { fairShare: true })
    this.#transactions = new Semaphore(reserved)
    this.#urgentReads = new Semaphore(reserved)
    this.#bulk = new Semaphore(Math.ceil(BULK_SHARE * callsMax))
    this.#heavy = new Semaphore(Math.ceil(HEAVY_SHARE * callsMax), { fairShare: true })
  }

  get hasWaitingTransactions(): boolean {
    return this.#transactions.waiting > 0
  }

  /** Waits for a permit, and returns the function that releases it. Returns undefined if the signal ends the wait. */
  async acquire(
    { method, weight = 0 }: { readonly method: string; readonly weight?: number },
    caller: CallerKey,
    signal: AbortSignal,
  ): Promise<(() => void) | undefined> {
    if (weight === 0) return this.#acquireOne(method, caller, signal)

    // A heavy call needs its weight from the heavy calls' share, and an ordinary permit as well.
    if ((await this.#heavy.acquire({ caller, weight, signal })) !== 'acquired') return undefined
    const releaseOne = await this.#acquireOne(method, caller, signal)
    if (releaseOne === undefined) {
      this.#heavy.release(caller, weight)
      return undefined
    }

    return () => {
      releaseOne()
      this.#heavy.release(caller, weight)
    }
  }

  async #acquireOne(
    method: string,
    callerKey: CallerKey,
    signal: AbortSignal,
  ): Promise<(() => void) | undefined> {
    const pools = this.#poolsFor(method)

    // Queue a light read under the complement of its caller's key, so that it does not wait behind that
    // caller's slow calls.
    const isLight = pools.length === 1 && methodOf(method)?.costClass === 'light'
    const caller = isLight && callerKey !== undefined ? ~callerKey >>> 0 : callerKey

    const pool = pools.find((each) => each.tryAcquire(caller)) ?? (await acquireAny(pools, caller, signal))
    return pool && (() => pool.release(caller))
  }

  /** Like `acquire`, for a bulk call. It waits only behind other bulk calls, and also returns undefined if no permit is spare. */
  async acquireBulk(signal: AbortSignal): Promise<(() => void) | undefined> {
    if ((await this.#bulk.acquire({ signal })) !== 'acquired') return undefined

    if (this.#open.waiting > 0 || !this.#open.tryAcquire()) {
      this.#bulk.release()
      return undefined
    }

    return () => {
      this.#open.release()
      this.#bulk.release()
    }
  }

  /** Returns the pools from which a method may take its permit, in order of preference. */
  #poolsFor(method: string): readonly Semaphore[] {
    if (isSend(method)) return [this.#transactions, this.#open]
    return URGENT_READS.test(method) ? [this.#urgentReads, this.#open] : [this.#open]
  }
}

/**
 * Queues at every pool, keeps the first permit, and returns its pool. Returns undefined if the signal ends
 * the wait.
 */
async function acquireAny(
  pools: readonly Semaphore[],
  caller: CallerKey,
  signal: AbortSignal,
): Promise<Semaphore | undefined> {
  const granted = new AbortController()
  const claim = { caller, signal: anySignal(signal, granted.signal) }
  const outcomes = await Promise.all(pools.map((pool) => pool.acquire(claim).finally(() => granted.abort())))

  const [first, ...surplus] = pools.filter((_, i) => outcomes[i] === 'acquired')
  for (const pool of surplus) pool.release(caller)
  return first
}
