/**
 * Keeps a gateway from responding "not found" (a *denial*) for something that a node already has
 * (docs/internals/routing.md#before-a-denial).
 *
 * A caller may learn of a block from a node before any master does, so no status can rule that block out. A
 * denial that a later block could change is therefore checked against the nodes' head, which is read after
 * the request has arrived. If that head is higher, the request waits until it is served, and is then read
 * again (request/batch-order.ts).
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { Head } from '#gateway/head/head.ts'
import { clientOf } from '#gateway/routing/members.ts'
import type { CallLimits } from '#gateway/routing/route-loop.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import { shareFreshRead } from '#base/lib/fresh-read.ts'
import type { Link } from '#cluster/link/client.ts'
import { CLIENT_HEAD } from '#cluster/link/codec/master-status.ts'
import { splitByDistance } from '#cluster/net/distance.ts'
import { CODE, TIMED_OUT } from '#ethereum/rpc/server/errors.ts'
import { hasTrait } from '#ethereum/rpc/methods/method-table.ts'
import { needOf } from '#ethereum/rpc/methods/need.ts'
import { errorCodeIn, hasNullResult } from '#ethereum/rpc/server/response-error.ts'
import type { ResponseText } from '#ethereum/rpc/server/response.ts'
import type { Call } from '#gateway/calls/calls.ts'
import { encodeCall, requestMaster } from './master-request.ts'
import { type MasterSelector, slowAfterMs } from './master-selector.ts'
import { SETTLE_MS } from '#gateway/head/machine/follow-node.ts'

/**
 * How far a block may be above the last status of every node and still be checked. A higher one is denied at
 * once.
 */
const AHEAD_BLOCKS_MAX = 1_024
/**
 * How long the other masters have to respond after the first one. It exceeds a master's pause between two
 * reads of its node's head.
 */
const GRACE_MS = 40
const REQUEST = encodeCall(CLIENT_HEAD, [])

/** What a response has not found: the block with this number, or a hash, which any later block may have. */
export type Denied = number | 'hash'

/**
 * Returns true if a response has one of the forms of "not found": null, an empty result of a method that
 * returns RLP (`raw`), or any error but a revert, a limit or a timeout. It is cheap enough to run on every
 * response.
 */
export function mayDeny(method: string, json: ResponseText | undefined): boolean {
  if (typeof json !== 'string') return false

  const code = errorCodeIn(json)
  if (code !== undefined) return code !== CODE.reverted && code !== CODE.limit && code !== TIMED_OUT.code
  return hasNullResult(json) || (isEmpty(json) && hasTrait(method, 'raw'))
}

function isEmpty(json: string): boolean {
  return json.endsWith(':"0x"}') || json.endsWith(':[]}')
}

/**
 * Returns what a response at `head` has not found, if a later block may have it: the number of a block above
 * the head, or `hash` for an unknown hash or a transaction that is still pending. Returns undefined
 * otherwise.
 */
export function deniedBy(call: Call, json: ResponseText | undefined, head: HeadContext): Denied | undefined {
  if (typeof json !== 'string') return undefined
  if (hasTrait(call.method, 'lookup') && json.includes('"blockNumber":null')) return 'hash'
  if (!mayDeny(call.method, json)) return undefined

  const { blocks } = needOf(call, { head })
  const newest = Math.max(...blocks.map(({ number = 0 }) => number))
  if (newest > head.head.number) return newest

  // A block is `named` if the call selects it by a hash.
  const isOtherError = errorCodeIn(json) !== undefined && !/not found|unknown block/.test(json)
  return !isOtherError && blocks.some(({ named }) => named) ? 'hash' : undefined
}

/** Returns true if a block is above a head, or has replaced it at the same height. */
export function isAheadOf(head: BlockRef | undefined, { number, hash }: BlockRef): boolean {
  return head === undefined || (number >= head.number && hash !== head.hash)
}

interface Deps {
  readonly masters: Pick<MasterSelector, 'ordered' | 'current'>
  readonly head: Pick<Head, 'served' | 'wait' | 'lagMs'>
  readonly clock: Clock
}

/** Reads the nodes' current head, and waits for it to be served. */
export class NodeHead {
  readonly #deps: Deps
  readonly #read = shareFreshRead(() => this.#requestHighest())
  /** The last block whose wait has timed out. */
  #missed: BlockRef | undefined

  constructor(deps: Deps) {
    this.#deps = deps
  }

  /**
   * Returns the highest head of the nearest nodes. Returns undefined if none responds promptly, or if every
   * denied block is so far ahead that no node can have it.
   */
  async headFor(denied: readonly Denied[]): Promise<BlockRef | undefined> {
    const known = Math.max(...this.#deps.masters.ordered().map((link) => clientOf(link)?.number ?? 0))
    return denied.some((one) => one === 'hash' || one <= known + AHEAD_BLOCKS_MAX) ? this.#read() : undefined
  }

  /**
   * Waits until the served head reaches a block's height, and returns true if it does. Gives up after the
   * time that a healthy cluster needs for that, because the head is then stalled.
   */
  async waitUnlessStalled(block: BlockRef, { untilMs, caller }: CallLimits): Promise<boolean> {
    const { head, clock } = this.#deps
    const from = head.served()?.head

    // The wait also ends if the head moves to a competing block at that height. `head.wait` takes undefined
    // for "not yet".
    const isReached = (now = head.served()?.head) =>
      !isAheadOf(now, block) || (now?.number === block.number && now.hash !== from?.hash) || undefined

    // Do not wait if the head is still stalled below a block whose wait has already timed out.
    if (this.#missed !== undefined && isAheadOf(from, this.#missed) && this.#missed.number <= block.number)
      return isReached() === true

    // A healthy cluster serves a block within `SETTLE_MS`, of which `lagMs` has already passed. Use at most
    // half of the request's remaining time, and leave the other half for the read itself.
    const waitMs = Math.min(SETTLE_MS - head.lagMs(), (untilMs - clock.nowMs()) / 2)
    const isServed = await head.wait(isReached, clock.nowMs() + waitMs, caller.signal)

    if (!caller.signal.aborted) this.#missed = isServed ? undefined : block
    return isServed === true
  }

  /** Asks the nearest masters for their nodes' heads, and returns the highest one that arrives in time. */
  async #requestHighest(): Promise<BlockRef | undefined> {
    const { masters, clock } = this.#deps
    const current = masters.current()
    const [links] = splitByDistance(
      current.length > 0 ? current : masters.ordered(),
      ({ roundTrip }) => roundTrip,
    )

    const over = new AbortController()
    const timeoutMs = slowAfterMs(links)
    const timeout = clock.after(timeoutMs, () => over.abort())
    const limits = { untilMs: clock.nowMs() + timeoutMs, caller: { signal: over.signal }, clock }

    let grace: Timer | undefined
    const headAt = async (link: Link): Promise<BlockRef | []> => {
      const head = (await requestMaster(link, REQUEST, limits)).value?.clientHead
      if (head !== undefined) grace ??= clock.after(GRACE_MS, () => over.abort())
      return head ?? []
    }
    const heads = (await Promise.all(links.map(headAt))).flat()
    timeout.cancel()
    grace?.cancel()

    // At equal heights, prefer the served head, so that a competing block counts only once all nodes have
    // left that head.
    const isServed = ({ hash }: BlockRef) => Number(hash === this.#deps.head.served()?.head.hash)
    return heads.sort((a, b) => b.number - a.number || isServed(b) - isServed(a))[0]
  }
}
