/**
 * One term of this gateway as the group's coordinator. It drives the coordinator state machine
 * (`head/leases/coordinator.ts`) with the heads that this gateway's replicas have.
 */
import type { SwitchOrder } from './store.ts'
import {
  type Coordinator,
  type CoordinatorInput,
  createCoordinator,
  stepCoordinator,
  type Term,
} from '#gateway/head/leases/coordinator.ts'
import { sameHead } from '#chain/block/decided-head.ts'
import { switchesOf } from '#gateway/head/leases/messages.ts'
import type { FromGateway } from './codec.ts'
import type { GroupConnections } from './connections.ts'
import { type GroupSettings, leaseTimings } from './options.ts'
import { FeedSwitcher, type FeedSwitcherDeps } from './feed-switcher.ts'

export interface CoordinatorTermDeps extends FeedSwitcherDeps {
  readonly lines: GroupConnections
}

export class CoordinatorTerm {
  /** Read-only outside this class. */
  readonly state: Coordinator
  readonly #deps: CoordinatorTermDeps
  readonly #switcher: FeedSwitcher
  /** A head index that another gateway could serve but this one cannot, and since when. */
  #missed: { readonly index: number; readonly sinceMs: number } | undefined
  #isOutranked = false

  constructor(term: Term, settings: GroupSettings, deps: CoordinatorTermDeps) {
    this.state = createCoordinator(term, settings.leaseDurationMs, deps.clock.nowMs())
    this.#deps = deps
    this.#switcher = new FeedSwitcher(this.state, settings, deps)
    deps.feeds.readEndsAgain()
    deps.log.info('became coordinator of the gateway group', { term: term.term })
    deps.metrics.isCoordinator.set(1)
  }

  step(input: CoordinatorInput): void {
    const { clock, lines } = this.#deps
    for (const { to, message } of stepCoordinator(this.state, input, clock.nowMs()))
      lines.toGateway(to, message)
  }

  receive(from: string, { message, ready = -1, feeds }: FromGateway): void {
    if (ready > this.#ownIndex()) this.#missed ??= { index: ready, sinceMs: this.#deps.clock.nowMs() }
    // If the head record is lost, term numbers restart, and gateways ignore terms below their own.
    if (message.kind !== 'leave' && message.round.term > this.state.round.term) this.#isOutranked = true
    this.step({ kind: 'message', from, message })
    this.#switcher.recordFeeds(from, feeds)
  }

  /** Proposes the newest head to the state machine. Call it whenever a feed may have a new head. */
  propose(): void {
    const { feeds } = this.#deps
    const { ledger, ready, end } = this.state
    const head = feeds.ready(ledger.floor.feed, switchesOf(ledger.floor))
    if (head === undefined || this.#switcher.isPausingHead()) return
    const isEnd = feeds.hasReachedEnd(head.feed)
    const proposed = isEnd ? end : ready
    if (proposed === undefined || !sameHead(head, proposed)) this.step({ kind: 'ready', head, isEnd })
  }

  /**
   * Advances a feed switch or a failover.
   *
   * @returns the new response to the operator's order, if there is one
   */
  stepFeedSwitch(order: SwitchOrder | undefined): string | undefined {
    return this.#switcher.step(order, (input) => this.step(input))
  }

  /**
   * Returns false if another gateway should take over: a coordinator that is cut off from the replicas stalls
   * the head for the whole group.
   */
  isFit(): boolean {
    if (this.#missed !== undefined && this.#missed.index <= this.#ownIndex()) this.#missed = undefined
    const behindMs = this.#deps.clock.nowMs() - (this.#missed?.sinceMs ?? Infinity)
    return (
      !this.#isOutranked &&
      !this.#switcher.lacksFeed &&
      behindMs < leaseTimings(this.state.leaseDurationMs).recoveryMs
    )
  }

  end(): void {
    const { log, metrics, lines } = this.#deps
    log.info('stepped down as coordinator of the gateway group', { term: this.state.round.term })
    metrics.isCoordinator.set(0)
    lines.closeInbound()
  }

  #ownIndex(): number {
    const { phase, ready } = this.state
    return Math.max(phase.kind === 'takeover' ? -1 : phase.served.position, ready?.position ?? -1)
  }
}
