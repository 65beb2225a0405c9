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
import type { Lines } from './lines.ts'
import { type FrontSettings, timesOf } from './options.ts'
import { Switcher, type SwitcherParts } from './switcher.ts'

export interface LeadParts extends SwitcherParts {
  readonly lines: Lines
}

export class Lead {
  /** Read-only outside this class. */
  readonly state: Coordinator
  readonly #parts: LeadParts
  readonly #switcher: Switcher
  /** A head index that another gateway could serve but this one cannot, and since when. */
  #missed: { readonly index: number; readonly sinceMs: number } | undefined
  #isOutranked = false

  constructor(term: Term, settings: FrontSettings, parts: LeadParts) {
    this.state = createCoordinator(term, settings.leaseDurationMs, parts.clock.nowMs())
    this.#parts = parts
    this.#switcher = new Switcher(this.state, settings, parts)
    parts.feeds.readEndsAgain()
    parts.log.info('became coordinator of the gateway group', { term: term.term })
    parts.metrics.isCoordinator.set(1)
  }

  take(input: CoordinatorInput): void {
    const { clock, lines } = this.#parts
    for (const { to, message } of stepCoordinator(this.state, input, clock.nowMs()))
      lines.toGateway(to, message)
  }

  hear(from: string, { message, ready = -1, feeds }: FromGateway): void {
    if (ready > this.#ownIndex()) this.#missed ??= { index: ready, sinceMs: this.#parts.clock.nowMs() }
    // If the head record is lost, term numbers restart, and gateways ignore terms below their own.
    if (message.kind !== 'leave' && message.round.term > this.state.round.term) this.#isOutranked = true
    this.take({ kind: 'message', from, message })
    this.#switcher.hear(from, feeds)
  }

  /** Proposes the newest head to the state machine. Call it whenever a feed may have a new head. */
  propose(): void {
    const { feeds } = this.#parts
    const { ledger, ready, end } = this.state
    const head = feeds.ready(ledger.floor.feed, switchesOf(ledger.floor))
    if (head === undefined || this.#switcher.holdsHead()) return
    const isEnd = feeds.hasReachedEnd(head.feed)
    const told = isEnd ? end : ready
    if (told === undefined || !sameHead(head, told)) this.take({ kind: 'ready', head, isEnd })
  }

  /**
   * Advances a feed switch or a failover.
   *
   * @returns the new response to the operator's order, if there is one
   */
  steer(order: SwitchOrder | undefined): string | undefined {
    return this.#switcher.steer(order, (input) => this.take(input))
  }

  /**
   * Returns false if another gateway should take over: a coordinator that is cut off from the replicas stalls
   * the head for the whole group.
   */
  isFit(): boolean {
    if (this.#missed !== undefined && this.#missed.index <= this.#ownIndex()) this.#missed = undefined
    const behindMs = this.#parts.clock.nowMs() - (this.#missed?.sinceMs ?? Infinity)
    return (
      !this.#isOutranked &&
      !this.#switcher.lacksFeed &&
      behindMs < timesOf(this.state.leaseDurationMs).recoveryMs
    )
  }

  end(): void {
    const { log, metrics, lines } = this.#parts
    log.info('stepped down as coordinator of the gateway group', { term: this.state.round.term })
    metrics.isCoordinator.set(0)
    lines.dropCallers()
  }

  #ownIndex(): number {
    const { phase, ready } = this.state
    return Math.max(phase.kind === 'takeover' ? -1 : phase.served.position, ready?.position ?? -1)
  }
}
