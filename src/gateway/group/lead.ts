/** One term of this gateway as the coordinator. It drives the machine with the heads that this gateway's replicas hold. */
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
  /** To be read only. */
  readonly state: Coordinator
  readonly #parts: LeadParts
  readonly #switcher: Switcher
  /** An index that another gateway could serve, but this one cannot. */
  #missed: { readonly index: number; readonly sinceMs: number } | undefined
  #isOutranked = false

  constructor(term: Term, settings: FrontSettings, parts: LeadParts) {
    this.state = createCoordinator(term, settings.leaseDurationMs, parts.clock.nowMs())
    this.#parts = parts
    this.#switcher = new Switcher(this.state, settings, parts)
    parts.feeds.readEndsAgain()
    parts.log.info('this gateway coordinates the front', { term: term.term })
    parts.metrics.isCoordinator.set(1)
  }

  take(input: CoordinatorInput): void {
    const { clock, lines } = this.#parts
    for (const { to, message } of stepCoordinator(this.state, input, clock.nowMs()))
      lines.toGateway(to, message)
  }

  hear(from: string, { message, ready = -1, feeds }: FromGateway): void {
    if (ready > this.#ownIndex()) this.#missed ??= { index: ready, sinceMs: this.#parts.clock.nowMs() }
    // After the loss of the head record, terms begin again. Gateways ignore terms below their own.
    if (message.kind !== 'leave' && message.round.term > this.state.round.term) this.#isOutranked = true
    this.take({ kind: 'message', from, message })
    this.#switcher.hear(from, feeds)
  }

  /** To be called when a feed may have a new head. */
  propose(): void {
    const { feeds } = this.#parts
    const { ledger, ready, end } = this.state
    const head = feeds.ready(ledger.floor.feed, switchesOf(ledger.floor))
    if (head === undefined || this.#switcher.holdsHead()) return
    const isEnd = feeds.hasReachedEnd(head.feed)
    const told = isEnd ? end : ready
    if (told === undefined || !sameHead(head, told)) this.take({ kind: 'ready', head, isEnd })
  }

  /** Works on a switch or a failover. @returns the answer to the order, if there is a new one */
  steer(order: SwitchOrder | undefined): string | undefined {
    return this.#switcher.steer(order, (input) => this.take(input))
  }

  /** False if another gateway would do better: a coordinator that is cut off from the replicas stops the head for all. */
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
    log.info('this gateway does not coordinate the front any more', { term: this.state.round.term })
    metrics.isCoordinator.set(0)
    lines.dropCallers()
  }

  #ownIndex(): number {
    const { phase, ready } = this.state
    return Math.max(phase.kind === 'taking' ? -1 : phase.served.position, ready?.position ?? -1)
  }
}
