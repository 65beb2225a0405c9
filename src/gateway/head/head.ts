/**
 * The served head, and how a request is bound to it. A gateway alone serves what its view of the feed proposes. Gateways that share a head
 * serve what their coordinator grants (`front/`).
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { Burst } from '#chain/block/head-context.ts'
import type { HeadMove } from '#chain/block/head-move.ts'
import type { Logger } from '#io/logger.ts'
import { type DecidedHead, sameHead } from '#chain/block/decided-head.ts'
import { servedHead } from '#gateway/head/machine/served-head.ts'
import { type Entry, groupsOf, holdersOf } from '#gateway/head/machine/streams.ts'
import { createFeedView, showHeld, type FeedInput, type FeedViewParts } from './feed-view.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import { createWaits, type Waits } from './waits.ts'

export interface Head {
  /**
   * The head at which a request may be answered. Undefined means "not now": `wait` for it.
   * @param arrivedMs a reading of the clock that was made after the request came
   */
  bind(arrivedMs: number, minBlock: number, burst?: Burst): DecidedHead | undefined
  /** The newest head that this gateway has served. Other gateways may have left it, so it is not for answers. */
  served(): DecidedHead | undefined
  /** Addresses of the streams that may be asked at the served head. */
  holders(): readonly string[]
  isReady(): boolean
  /** @param feed of the member that the input is about */
  take(input: FeedInput, feed?: string): void
  takeMove(move: HeadMove, feed: string): void
  /** `ready` is called again when a grant comes, and when the served head or its holders change. */
  readonly wait: Waits['wait']
  close(): void
}

export interface HeadParts extends FeedViewParts {
  readonly moved: (head: DecidedHead) => void
  /** Hears the moves of the served feed. */
  readonly learn?: (move: HeadMove) => void
}

/** The head of a gateway that is alone. */
export function createHead(nonce: number, parts: HeadParts): Head {
  const waits = createWaits(parts.clock)
  const shown = new Shown(parts)
  const view = createFeedView(nonce, parts, () => {
    showHeld(parts, view.held())
    const head = servedHead(view.state)
    if (head !== undefined && shown.set(head, holdersOf(view.state, head))) waits.wake()
  })
  return {
    bind: (_arrivedMs, minBlock, burst) => bindTo(shown.head, minBlock, burst),
    served: () => shown.head,
    holders: () => shown.holders,
    isReady: () => shown.holders.length > 0,
    take: view.take,
    takeMove: (move) => parts.learn?.(move),
    wait: waits.wait,
    close: view.close,
  }
}

/** The head of the request's burst, or else the one that is allowed now. */
export function bindTo(
  allowed: DecidedHead | undefined,
  minBlock: number,
  burst: Burst | undefined,
): DecidedHead | undefined {
  if (burst?.head !== undefined && burst.head.head.number >= minBlock) return burst.head
  if (allowed === undefined || allowed.head.number < minBlock) return undefined
  if (burst !== undefined) burst.head = allowed
  return allowed
}

/** The served head and its holders. The rest of the gateway hears of each change. */
export class Shown<H extends DecidedHead = DecidedHead> {
  head: H | undefined
  holders: readonly string[] = []
  readonly #parts: HeadParts

  constructor(parts: HeadParts) {
    this.#parts = parts
  }

  /** Whether anything has changed. Statuses come ten times a second from each stream, and most change nothing. */
  set(head: H, streams: readonly Entry[]): boolean {
    const { metrics, log, moved } = this.#parts
    const before = this.head
    const holders = streams.map(([address]) => address)
    if (head === before && areEqual(holders, this.holders)) return false
    this.head = head
    this.holders = holders
    metrics.routableReplicas.set(groupsOf(streams).size)
    if (before !== undefined && sameHead(head, before)) return true
    countMove(metrics, log, before?.head, head.head)
    moved(head)
    return true
  }
}

function areEqual(a: readonly string[], b: readonly string[]): boolean {
  return a.length === b.length && a.every((address, i) => address === b[i])
}

function countMove(metrics: GatewayMetrics, log: Logger, from: BlockRef | undefined, to: BlockRef): void {
  metrics.headUpdates.add(1)
  metrics.head.set(to.number)
  if (from === undefined || to.number >= from.number) return
  metrics.headRollbacks.add(1)
  log.warn('the served head stepped down: the new branch is shorter and was held back long enough', {
    from: from.number,
    to: to.number,
  })
}
