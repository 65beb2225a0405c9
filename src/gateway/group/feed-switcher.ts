/**
 * Moves a gateway group to another feed. The coordinator makes such a *feed switch* on an operator's *order*
 * (`drover switch`), or as a *failover* when the served feed has fallen behind. A feed that has lost its
 * newest records counts as another one, because it reuses positions. The served head is paused while a
 * replica of the other feed is queried to check that its chain contains the served blocks.
 *
 * A switch takes effect by writing a head of the new feed to the control store as the *floor*, the lower
 * bound for the served head. A feed is *servable* for a gateway if its replicas there have all the data that
 * this gateway serves.
 */
import { blocksLasting } from '#ethereum/chain/block/window.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { SWITCHED, type SwitchOrder } from './store.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Random } from '#base/io/random.ts'
import type { Scope } from '#base/lib/scope.ts'
import { type Coordinator, type CoordinatorInput, lastKnown } from '#gateway/head/leases/coordinator.ts'
import { type GroupHead, switchesOf } from '#gateway/head/leases/messages.ts'
import { type Objection, objectionByNumbers, objectionTo } from '#gateway/head/leases/succession.ts'
import type { HeadDeps } from '#gateway/head/chosen-head.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { ServableFeed } from './codec.ts'
import { type Feeds, parseFeedName } from './feeds.ts'
import type { GroupSettings } from './options.ts'
import { isNodeHead } from '#ethereum/chain/block/decided-head.ts'

/**
 * The served head pauses for a target feed that is at most this many blocks behind it. Without the pause, a
 * feed that is always slightly late would never catch up.
 */
const NEAR_BLOCKS = blocksLasting(2_000)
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
  /** Why the last comparison failed, and until when no other one starts. */
  #rejected: { readonly reason: string; readonly untilMs: number } | undefined
  /** The feeds that each gateway could serve, by gateway id. */
  readonly #servableByGateway = new Map<string, readonly ServableFeed[]>()
  /**
   * Identifies the last forced order by its lease in the control store, so that the order is carried out only
   * once. Being on the requested feed does not show that it is done, because a forced switch may also target
   * the served feed, after that has lost its newest records.
   */
  #forced: string | undefined
  /** When the head last paused to let the target feed catch up. */
  #pausedAtMs = -Infinity
  /** A block number that another feed had at `sinceMs`, and that the served feed has not reached yet. */
  #behind: { readonly number: number; readonly sinceMs: number } | undefined
  /** True if, at the last step, some gateway had replicas of a feed that could take over. */
  #hasAlternative = false

  constructor(state: Coordinator, settings: GroupSettings, deps: FeedSwitcherDeps) {
    this.#state = state
    this.#settings = settings
    this.#deps = deps
  }

  /**
   * Returns true if another feed is about to take over, which is better than following a node. That is so if
   * one could take over, and the failover is due within two lease durations before or after now.
   */
  isFailingOver(): boolean {
    const { failoverMs, leaseDurationMs } = this.#settings
    if (!this.#hasAlternative || this.#behind === undefined) return false

    const dueMs = this.#behind.sinceMs + failoverMs
    return Math.abs(this.#deps.clock.nowMs() - dueMs) < 2 * leaseDurationMs
  }

  /**
   * Returns true while the served head must not move, because a switch is being prepared or its feed is
   * catching up.
   */
  isPausingHead(): boolean {
    return (
      this.#attempt !== undefined ||
      this.#deps.clock.nowMs() < this.#pausedAtMs + this.#settings.leaseDurationMs
    )
  }

  /**
   * Advances a feed switch or a failover. Call it once per tick.
   *
   * @param take passes an approved switch to the coordinator's state machine
   * @returns the new response to the operator's order, if there is one
   */
  step(order: SwitchOrder | undefined, take: (input: Switch) => void): string | undefined {
    const { phase, ledger, writing } = this.#state

    // Do nothing while the coordinator is writing to the control store (`writing`). Otherwise pass on an
    // approved switch. `ledger` is what the coordinator has recorded in that store, including the floor.
    if (typeof this.#attempt === 'object' && writing === undefined) this.#finish(this.#attempt, take)
    if (this.#attempt !== undefined || this.#state.writing !== undefined) return undefined

    // While a new coordinator is still taking over, the served head is uncertain. Only `--failover-mode
    // unclean` may then use the last known one, once all leases of earlier coordinators have expired.
    const mayGuess =
      this.#settings.failoverMode === 'unclean' && this.#deps.clock.nowMs() >= this.#state.inheritedUntilMs
    const served = phase.kind !== 'takeover' || mayGuess ? lastKnown(this.#state) : undefined

    // Wait while an earlier switch is recorded, but the served head has not followed it yet.
    if (served !== undefined && switchesOf(served) < switchesOf(ledger.floor)) return undefined

    const response =
      order === undefined || order.response === SWITCHED ? undefined : this.#executeOrder(order, served)

    // In the phase `open`, the takeover is complete, and the served head is certain.
    if (phase.kind === 'open' && this.#attempt === undefined) this.#rejoin(phase.served)
    if (served !== undefined && this.#attempt === undefined) this.#failOver(served)
    return response
  }

  /** Records the feeds for which a gateway has ready replicas. */
  recordFeeds(gateway: string, feeds: readonly ServableFeed[]): void {
    this.#servableByGateway.set(gateway, feeds)

    // Forget the gateways that have left the group.
    for (const id of this.#servableByGateway.keys()) {
      if (!this.#state.gateways.has(id)) this.#servableByGateway.delete(id)
    }
  }

  /**
   * Takes the next step towards the feed that an operator has requested. An order for the feed that is
   * already served is done. A forced order is approved at once. Any other must pass these checks in turn:
   * every gateway can serve the feed, the served head is known, the feed has reached its block numbers, and
   * the feed's chain contains its blocks.
   *
   * @param served undefined while the served head is unknown
   * @returns `SWITCHED`, the reason why the switch must wait, or undefined if there is nothing to report yet
   */
  #executeOrder(order: SwitchOrder, served: GroupHead | undefined): string | undefined {
    const isWanted = ({ feed }: GroupHead): boolean => {
      const { cluster, generation } = parseFeedName(feed)
      return cluster === (order.cluster ?? cluster) && generation === (order.generation ?? generation)
    }
    const isForced = order.isForced === true && order.lease !== this.#forced
    const { floor } = this.#state.ledger
    const isServed = ({ feed }: GroupHead): boolean => feed === floor.feed

    // Choose the matching feed with the highest block, and the served one in a tie. Several feeds may match,
    // because replicas of a lost feed may still run beside those of the feed that has taken its name.
    const [to, ...others] = this.#candidates()
      .filter(isWanted)
      .sort((a, b) => b.head.number - a.head.number || Number(isServed(b)) - Number(isServed(a)))

    // The order is done if it names the served feed, unless a new feed has taken over that name.
    const isRecreated = to !== undefined && !isServed(to) && hasSameName(to.feed, floor.feed)
    const isAlreadyDone = !isForced && isWanted(floor) && !isRecreated
    if (isAlreadyDone) return served === undefined ? undefined : SWITCHED

    if (to === undefined) return 'the coordinator is not connected to a ready replica of that feed'

    const second = others.find(({ feed }) => !hasSameName(feed, to.feed))
    if (second !== undefined)
      return `both ${to.feed} and ${second.feed} match: specify --cluster and --generation`

    if (isForced) {
      this.#forced = order.lease
      this.#attempt = { kind: 'switch', from: 'any', to }
      return undefined
    }

    // Unless the switch is forced, every gateway must be able to serve the new feed.
    const [unlinked] =
      [...this.#servableByGateway].find(([, feeds]) => feeds.every(({ feed }) => feed !== to.feed)) ?? []
    if (unlinked !== undefined)
      return `${unlinked} is not connected to ready replicas of ${to.feed} for all the data that it serves`
    if (served === undefined)
      return 'the served head is unknown while the old feed cannot be read: see --failover-mode'

    const objection = objectionByNumbers(served, to)
    if (objection === undefined) return this.#compare(served, to)

    this.#pauseIfNear(served, to)
    return `${to.feed} ${OBJECTION_MESSAGES[objection]}`
  }

  /** Pauses the served head if the target feed is only a few blocks behind it, unless the head has paused recently. */
  #pauseIfNear(served: GroupHead, to: GroupHead): void {
    const { clock } = this.#deps
    const isDue = clock.nowMs() >= this.#pausedAtMs + PAUSE_EVERY_LEASES * this.#settings.leaseDurationMs
    if (isDue && served.head.number - to.head.number <= NEAR_BLOCKS) this.#pausedAtMs = clock.nowMs()
  }

  /**
   * Switches from the served feed to itself, if it has lost its newest records and has since regained the
   * served blocks at an earlier position. The group's position must never fall, and only a switch raises it
   * above the lost ones (see `#candidates`).
   */
  #rejoin(served: GroupHead): void {
    if (!this.#deps.feeds.hasLost(served)) return

    const to = this.#candidates().find(({ feed }) => feed === served.feed)
    if (to !== undefined && objectionByNumbers(served, to) === undefined) this.#compare(served, to)
  }

  /**
   * Starts a failover once the served feed has lagged another, or has lacked replicas, for
   * `--failover-after`.
   *
   * A feed is *better* if it has reached the served block, and either is ahead of the served feed or the
   * served feed is not servable. If this gateway can serve such a feed, it starts to compare the chains. If a
   * better feed is servable only for other gateways, it sets `lacksFeed` instead, so that one of those
   * becomes the coordinator.
   */
  #failOver(served: GroupHead): void {
    const { feeds, clock, random } = this.#deps
    const { failoverMs } = this.#settings

    // Compare other feeds with the served feed's own newest block, and not with the served head, because a dead
    // gateway also stalls the served head.
    const servedFeedBlock = (feeds.ready(served.feed, switchesOf(served)) ?? served).head.number
    const servableHere = new Set(feeds.servable().map(({ feed }) => feed))
    const isServedFeedServable = servableHere.has(served.feed)
    const beatsServedFeed = (block: number): boolean => block > servedFeedBlock || !isServedFeedServable

    const betterHere = this.#candidates().filter(
      (to) =>
        servableHere.has(to.feed) &&
        beatsServedFeed(to.head.number) &&
        objectionByNumbers(served, to) === undefined,
    )

    // A feed that only other gateways can serve counts if there is no better feed here. The served feed also
    // counts if another gateway has it at least as far as all of those, because that avoids a switch.
    const betterElsewhere = [...this.#servableByGateway.values()].flat().filter(({ feed, head }) => {
      if (servableHere.has(feed) || head < served.head.number || !beatsServedFeed(head)) return false
      if (betterHere.length === 0) return true
      return feed === served.feed && betterHere.every((to) => head >= to.head.number)
    })
    this.#hasAlternative = [...betterHere, ...betterElsewhere].some(({ feed }) => feed !== served.feed)

    // Time how long the served feed takes to reach the highest block of the better feeds. While a node head is
    // served, keep the timer running even if no feed is better, because all feeds are behind that head for a
    // moment after each block.
    const betterBlocks = [
      ...betterHere.map((to) => to.head.number),
      ...betterElsewhere.map(({ head }) => head),
    ]
    const isHealthy = isServedFeedServable && betterBlocks.length === 0 && !isNodeHead(served)
    if (failoverMs === 0 || isHealthy) {
      this.#behind = undefined
      return
    }

    // Start the timer, or restart it if the served feed has reached that block. The feed must be servable for
    // that, because one that has lost the replicas for a part of the chain may still advance.
    if (this.#behind === undefined || (isServedFeedServable && servedFeedBlock >= this.#behind.number))
      this.#behind = { number: Math.max(0, ...betterBlocks), sinceMs: clock.nowMs() }
    if (clock.nowMs() < this.#behind.sinceMs + failoverMs) return

    if (betterElsewhere.length > 0) this.lacksFeed = true
    else if (betterHere.length > 0) this.#compare(served, anyOf(betterHere, random))
  }

  /**
   * Returns the heads of the feeds that have a replica, each with the position that it would have after a
   * switch. The group's positions include the number of switches, so that they keep rising.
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
    const hashOf = async ({ number }: BlockRef) => {
      const hash = known.find((block) => block.number === number)?.hash ?? (await hashAt(address, to, number))
      return [number, hash] as const
    }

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

  /** Passes an approved switch to the state machine, and reports it if the machine accepts it. */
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
    this.#pausedAtMs = -Infinity
    this.#behind = undefined
  }
}

/** Returns true if two feeds have the same cluster and generation, even if their ids differ. */
function hasSameName(one: string, other: string): boolean {
  const a = parseFeedName(one)
  const b = parseFeedName(other)
  return a.cluster === b.cluster && a.generation === b.generation
}

/** Picks at random, so that a candidate that always fails does not starve the others. */
function anyOf<T>(candidates: readonly T[], random: Random): T {
  return candidates[Math.floor(random.unit() * candidates.length)] as T
}
