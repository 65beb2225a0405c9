/**
 * Feed switch and failover: the coordinator moves the group to another feed at an operator's request, or when
 * the served feed has fallen behind. A feed that has lost its tail counts as another one, because it reuses
 * positions. The served head is paused while a replica of the other feed is queried
 * to check that its chain contains the served blocks.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { SWITCHED, type SwitchOrder } from './store.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Random } from '#base/io/random.ts'
import type { Scope } from '#base/lib/scope.ts'
import { type Coordinator, type CoordinatorInput, lastKnown } from '#gateway/head/leases/coordinator.ts'
import { type GroupHead, switchesOf } from '#gateway/head/leases/messages.ts'
import { type Objection, objectionByNumbers, objectionTo } from '#gateway/head/leases/succession.ts'
import type { HeadDeps } from '#gateway/head/head.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { ServableFeed } from './codec.ts'
import { type Feeds, parseFeedName } from './feeds.ts'
import type { GroupSettings } from './options.ts'
import { isNodeHead } from '#ethereum/chain/block/decided-head.ts'

/**
 * A feed that is always slightly late never reaches a moving head, so the head pauses for a feed within this
 * many blocks.
 */
const NEAR_BLOCKS = 4
/** The head pauses for one lease duration, at most once in this many lease durations. */
const PAUSE_EVERY_LEASES = 10

const OBJECTION_MESSAGES = {
  behind: 'has not reached the served block',
  lowerFinalized: 'has not reached the served safe and finalized blocks',
  unknown: 'could not be checked for the served blocks',
  sibling: 'has a different block at the served height',
  conflict: 'does not have the served finalized block: it follows another chain',
} satisfies Record<Objection, string>

export interface FeedSwitcherDeps extends Pick<HeadDeps, 'hashAt'> {
  readonly feeds: Feeds
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly metrics: GatewayMetrics
  readonly scope: Scope
}

type Switch = CoordinatorInput & { kind: 'switch' }

export class FeedSwitcher {
  /** True if the feed that should be served is reachable only by other gateways. */
  lacksFeed = false
  readonly #state: Coordinator
  readonly #settings: GroupSettings
  readonly #deps: FeedSwitcherDeps
  /** A comparison in progress, or the switch that it has approved. */
  #attempt: 'comparing' | Switch | undefined
  #rejected: { readonly reason: string; readonly untilMs: number } | undefined
  readonly #linked = new Map<string, readonly ServableFeed[]>()
  /**
   * The control store lease of the last forced order. A forced switch also applies to the served feed, which
   * may have lost its newest records.
   */
  #forced: string | undefined
  #waitsSinceMs = -Infinity
  /** A block number that another feed had at `sinceMs`, and that the served feed has not reached yet. */
  #behind: { readonly number: number; readonly sinceMs: number } | undefined
  /** True if, at the last step, some gateway had replicas of a feed that could take over. */
  #hasAlternative = false

  constructor(state: Coordinator, settings: GroupSettings, deps: FeedSwitcherDeps) {
    this.#state = state
    this.#settings = settings
    this.#deps = deps
  }

  /** Returns true if another feed is about to take over, which is better than following a node. */
  isFailingOver(): boolean {
    const { failoverMs, leaseDurationMs } = this.#settings
    const dueMs = (this.#hasAlternative && this.#behind ? this.#behind.sinceMs : -Infinity) + failoverMs
    return Math.abs(this.#deps.clock.nowMs() - dueMs) < 2 * leaseDurationMs
  }

  isPausingHead(): boolean {
    return (
      this.#attempt !== undefined ||
      this.#deps.clock.nowMs() < this.#waitsSinceMs + this.#settings.leaseDurationMs
    )
  }

  /**
   * Advances a feed switch or a failover. Call it once per tick.
   *
   * @returns the new response to the operator's order, if there is one
   */
  step(order: SwitchOrder | undefined, take: (input: Switch) => void): string | undefined {
    const { phase, ledger, writing } = this.#state
    if (typeof this.#attempt === 'object' && writing === undefined) this.#finish(this.#attempt, take)
    if (this.#attempt !== undefined || this.#state.writing !== undefined) return undefined
    const mayGuess =
      this.#settings.failoverMode === 'unclean' && this.#deps.clock.nowMs() >= this.#state.inheritedUntilMs
    const served = phase.kind !== 'takeover' || mayGuess ? lastKnown(this.#state) : undefined
    if (served !== undefined && switchesOf(served) < switchesOf(ledger.floor)) return undefined
    const response =
      order === undefined || order.response === SWITCHED ? undefined : this.#executeOrder(order, served)
    if (phase.kind === 'open' && this.#attempt === undefined) this.#rejoin(phase.served)
    if (served !== undefined && this.#attempt === undefined) this.#failOver(served)
    return response
  }

  /** Records the feeds for which a gateway has ready replicas. */
  recordFeeds(gateway: string, feeds: readonly ServableFeed[]): void {
    this.#linked.set(gateway, feeds)
    for (const id of this.#linked.keys()) if (!this.#state.gateways.has(id)) this.#linked.delete(id)
  }

  #executeOrder(order: SwitchOrder, served: GroupHead | undefined): string | undefined {
    const { clock } = this.#deps
    const isWanted = ({ feed }: GroupHead): boolean => {
      const { cluster, generation } = parseFeedName(feed)
      return cluster === (order.cluster ?? cluster) && generation === (order.generation ?? generation)
    }
    const isForced = order.isForced === true && order.lease !== this.#forced
    const { floor } = this.#state.ledger
    const isServed = ({ feed }: GroupHead): boolean => feed === floor.feed
    // Replicas of a lost feed may still run beside those of the feed that has taken its name.
    const [to, ...others] = this.#candidates()
      .filter(isWanted)
      .sort((a, b) => b.head.number - a.head.number || Number(isServed(b)) - Number(isServed(a)))
    const isRecreated = to !== undefined && !isServed(to) && hasSameName(to.feed, floor.feed)
    if (!isForced && isWanted(floor) && !isRecreated) return served && SWITCHED
    if (to === undefined) return 'the coordinator is not connected to a ready replica of that feed'
    const second = others.find(({ feed }) => !hasSameName(feed, to.feed))
    if (second !== undefined)
      return `both ${to.feed} and ${second.feed} match: specify --cluster and --generation`
    if (isForced) {
      this.#forced = order.lease
      this.#attempt = { kind: 'switch', from: 'any', to }
      return undefined
    }
    const [unlinked] =
      [...this.#linked].find(([, feeds]) => feeds.every(({ feed }) => feed !== to.feed)) ?? []
    if (unlinked !== undefined)
      return `${unlinked} is not connected to ready replicas of ${to.feed} for all the data that it serves`
    if (served === undefined)
      return 'the served head is unknown while the old feed cannot be read: see --failover-mode'
    const early = objectionByNumbers(served, to)
    if (early === undefined) return this.#compare(served, to)
    const isDue = clock.nowMs() >= this.#waitsSinceMs + PAUSE_EVERY_LEASES * this.#settings.leaseDurationMs
    if (isDue && served.head.number - to.head.number <= NEAR_BLOCKS) this.#waitsSinceMs = clock.nowMs()
    return `${to.feed} ${OBJECTION_MESSAGES[early]}`
  }

  /** Switches to the served feed itself, once it has regained the served blocks at an earlier position. */
  #rejoin(served: GroupHead): void {
    if (!this.#deps.feeds.hasLost(served)) return
    const to = this.#candidates().find(({ feed }) => feed === served.feed)
    if (to !== undefined && objectionByNumbers(served, to) === undefined) this.#compare(served, to)
  }

  #failOver(served: GroupHead): void {
    const { feeds, clock, random } = this.#deps
    const { failoverMs } = this.#settings
    // Compare with the feed's own head, because a dead gateway also stalls the served head.
    const own = feeds.ready(served.feed, switchesOf(served)) ?? served
    const mine = new Set(feeds.servable().map(({ feed }) => feed))
    const isBetter = (number: number): boolean => number > own.head.number || !mine.has(served.feed)
    const better = this.#candidates().filter(
      (to) => mine.has(to.feed) && isBetter(to.head.number) && objectionByNumbers(served, to) === undefined,
    )
    const elsewhere = [...this.#linked.values()].flat().filter(({ feed, head }) => {
      const isBetterThanOwn = better.every((to) => feed === served.feed && head >= to.head.number)
      return !mine.has(feed) && head >= served.head.number && isBetter(head) && isBetterThanOwn
    })
    // A feed that has lost a part of the chain may still advance, and briefly be ahead of the others.
    const ahead = [...better.map((to) => to.head.number), ...elsewhere.map(({ head }) => head)]
    this.#hasAlternative = [...better, ...elsewhere].some(({ feed }) => feed !== served.feed)
    const isWhole = mine.has(served.feed)
    // Every feed is behind a node head for a moment after each block.
    if (failoverMs === 0 || (isWhole && ahead.length === 0 && !isNodeHead(served))) this.#behind = undefined
    else if (this.#behind === undefined || (isWhole && own.head.number >= this.#behind.number))
      this.#behind = { number: Math.max(0, ...ahead), sinceMs: clock.nowMs() }
    if (this.#behind === undefined || clock.nowMs() < this.#behind.sinceMs + failoverMs) return
    if (elsewhere.length > 0) this.lacksFeed = true
    else if (better.length > 0) this.#compare(served, anyOf(better, random))
  }

  /**
   * Returns the heads of the feeds that have a replica, each with the index that it would get from a switch.
   */
  #candidates(): GroupHead[] {
    const { feeds } = this.#deps
    const { floor } = this.#state.ledger
    return feeds
      .summaries()
      .filter(({ replicas }) => replicas > 0)
      .flatMap(({ feed }) => feeds.ready(feed, switchesOf(floor) + 1) ?? [])
  }

  /**
   * Starts comparing the chains of two feeds. If the last comparison failed recently, returns its reason
   * instead.
   */
  #compare(from: GroupHead, to: GroupHead): string | undefined {
    const { feeds, hashAt, clock, random, log, scope } = this.#deps
    if (this.#rejected !== undefined && clock.nowMs() < this.#rejected.untilMs) return this.#rejected.reason
    const [address] = anyOf(feeds.holders(to), random)
    const known = [to.head, to.safe, to.finalized]
    const hashOf = async ({ number }: BlockRef) =>
      [
        number,
        known.find((block) => block.number === number)?.hash ?? (await hashAt(address, to, number)),
      ] as const
    this.#attempt = 'comparing'
    scope.spawn('compare two feeds', async () => {
      const hashes = new Map(await Promise.all([from.head, from.safe, from.finalized].map(hashOf)))
      const objection = objectionTo(
        from,
        to,
        ({ number, hash }) => hashes.get(number) && hashes.get(number) === hash,
      )
      this.#attempt = objection === undefined ? { kind: 'switch', from, to } : undefined
      if (objection === undefined) return
      const reason = `${to.feed} ${OBJECTION_MESSAGES[objection]}`
      if (reason !== this.#rejected?.reason) log.warn('cannot switch to another feed yet', { reason })
      this.#rejected = { reason, untilMs: clock.nowMs() + this.#settings.leaseDurationMs }
    })
    return undefined
  }

  #finish(attempt: Switch, take: (input: Switch) => void): void {
    const { log, metrics } = this.#deps
    const { to } = attempt
    this.#attempt = undefined
    take(attempt)
    if (this.#state.writing?.floor !== to) return // the served head has moved meanwhile
    const from = this.#state.ledger.floor.feed
    const block = to.head.number
    if (from === to.feed) log.warn('resuming gateway group at the end of its feed', { feed: from, block })
    else log.warn('switching gateway group to another feed', { from, to: to.feed, block })
    metrics.feedSwitches.add(1)
    this.#waitsSinceMs = -Infinity
    this.#behind = undefined
  }
}

function hasSameName(one: string, other: string): boolean {
  const a = parseFeedName(one)
  const b = parseFeedName(other)
  return a.cluster === b.cluster && a.generation === b.generation
}

/** Picks at random, so that a candidate that always fails does not starve the others. */
function anyOf<T>(some: readonly T[], random: Random): T {
  return some[Math.floor(random.unit() * some.length)] as T
}
