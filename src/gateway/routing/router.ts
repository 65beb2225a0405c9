/**
 * Finds the replica that answers a body of calls. The body is bound to one served head, and goes to a holder of that head that has what it
 * needs. After a failure another holder is asked. If a replica falls silent over a request, the request is tried once more and then
 * refused, because it may have stopped the replica. If a reorganisation takes the head away, the body is bound to the new one. The time to
 * wait for a head or a holder is shorter than the request's.
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import type { Answer, AnswerItem } from '#rpc/answer.ts'
import type { Head } from '#gateway/head/head.ts'
import { feedOf, type Links } from './links.ts'
import { type Attempt, type AttemptParts, Attempts, type Errand } from './attempts.ts'
import { Balancer, type Holder } from './balancer.ts'
import { BLOCK_READS, type Needs } from './needs.ts'
import { type Answered, type AskFitting, refer } from './referral.ts'
import type { Link } from '#link/client.ts'
import type { Asker, Outcome } from '#link/requests.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { FAILED_ATTEMPT_LABELS } from '#gateway/metrics.ts'

/** Time that a request waits for a head or block that is not served yet (architecture §9). */
export const WAIT_MS = gatewayLimits.headWaitMaxMs.value
/** Attempts of one request, over all heads that it was bound to. */
const ATTEMPTS_MAX = 16
/** Replicas that may stop responding during one request before it is rejected as suspect. */
const UNRESPONSIVE_REPLICAS_MAX = 2

const SILENT_MS = gatewayLimits.statusTimeoutMs.value
/** A replica that lags by more is not waited for. */
const NEAR_BLOCKS = 2
const NONE: readonly Link[] = []

export type Routed =
  | (Answered & { readonly kind: 'answer'; readonly head: HeadContext })
  /** No head is served, the head is below `minBlock`, or no holder could be asked in time. */
  | { readonly kind: 'unavailable' }
  | { readonly kind: 'overloaded' }
  /** The request's own time is over. */
  | { readonly kind: 'late' }

export interface Asking {
  readonly minBlock: number
  readonly untilMs: number
  readonly asker: Asker
  /** False if a call of the body may not run twice. */
  readonly repeatable: boolean
  /** Undefined for the gateway's own reads of blocks. */
  readonly needs?: Needs | undefined
  /** These are asked only if no other holder can be. */
  readonly avoided?: readonly Link[] | undefined
}

export interface Router {
  /** Answers the body at one head whose number is at least `minBlock`. */
  ask(body: Uint8Array, limits: Asking): Promise<Routed>
  /** The head that `ask` would bind to now; undefined if it would wait. */
  boundNow(limits: Pick<Asking, 'minBlock' | 'asker'>): HeadContext | undefined
  /** The served head once it is at least `minBlock`, waited for as long as a request may wait. */
  head(minBlock: number, asker: Asker): Promise<HeadContext | undefined>
}

interface Chosen {
  readonly head: HeadContext
  readonly holder: Holder
}

interface Parts extends AttemptParts {
  readonly head: Head
  readonly links: Links
}

export function createRouter(parts: Parts): Router {
  const { head, clock } = parts
  const balancer = new Balancer(parts)
  const all = { ...parts, balancer, attempts: new Attempts(balancer, parts) }

  return {
    boundNow: ({ minBlock, asker }) => head.bind(clock.nowMs(), minBlock, asker.burst),
    async head(minBlock, asker) {
      const startMs = clock.nowMs()
      const bind = (): HeadContext | undefined => head.bind(startMs, minBlock, asker.burst)
      return bind() ?? head.wait(bind, startMs + WAIT_MS, asker.signal)
    },
    ask: (body, limits) => new Journey(body, limits, all).run(),
  }
}

type JourneyParts = Parts & { readonly balancer: Balancer; readonly attempts: Attempts }

/** One body, through all its attempts. */
class Journey implements Errand {
  readonly body: Uint8Array
  readonly needs: Needs
  readonly asker: Asker
  readonly untilMs: number
  readonly #limits: Asking
  readonly #parts: JourneyParts
  readonly #startMs: number
  #burst: Asker['burst']
  /** The position of its head, and the holders that have failed there. */
  #position: number | undefined
  #tried = NONE
  #failure: 'unavailable' | 'overloaded' | 'late' = 'unavailable'
  #silences = 0

  constructor(body: Uint8Array, limits: Asking, parts: JourneyParts) {
    this.body = body
    this.needs = limits.needs ?? BLOCK_READS
    this.asker = limits.asker
    this.untilMs = limits.untilMs
    this.#limits = limits
    this.#parts = parts
    this.#startMs = parts.clock.nowMs()
    this.#burst = limits.asker.burst
  }

  async run(): Promise<Routed> {
    const { attempts, head } = this.#parts
    let attempt: Attempt | undefined
    for (let count = 0; count < ATTEMPTS_MAX; count++) {
      if (attempt === undefined) {
        // A later head does not help overloaded replicas, so the user is told at once to retry.
        const chosen =
          this.#choose() ?? (this.#failure !== 'overloaded' && (await this.#wait(() => this.#choose())))
        if (!chosen) break
        attempt = attempts.begin(this, chosen, this.#limits.repeatable && count === 0 ? 'hedged' : 'alone')
      }
      const outcome = await attempt.outcome
      attempts.end(attempt, outcome)
      // After these outcomes, another attempt needs a later head than that of the burst.
      if (outcome.kind === 'notHeld' || outcome.kind === 'answer') this.#burst = undefined
      if (outcome.kind !== 'answer') {
        if (!this.#goesOnAfter(attempt, outcome)) break
        attempt = attempt.hedge?.attempt
        continue
      }
      const own = {
        kind: 'answer',
        answer: outcome.answer,
        head: attempt.head,
        from: attempt.holder.link,
      } as const
      const routed = own.answer.items.some(isReferred)
        ? { ...own, ...(await refer(this.body, own, this.#askingAt(own))) }
        : own
      if (!mayKnowLater(routed.answer)) return routed
      const isLaterServed = () => (head.served()?.position ?? 0) > own.head.position || undefined
      if (!(await this.#wait(isLaterServed))) return routed
      attempt = undefined
    }
    this.asker.explain?.(`no replica with ${this.needs.part} has answered at the served head`)
    return { kind: this.#failure }
  }

  #choose(): Chosen | undefined {
    const at = this.#parts.head.bind(this.#startMs, this.#limits.minBlock, this.#burst)
    if (at === undefined) return undefined
    // At a later head than the one that failed, every replica may be asked again.
    if (at.position !== this.#position) this.#tried = NONE
    this.#position = at.position
    const tried = this.#tried
    const { avoided } = this.#limits
    const holder = (avoided && this.#pickExcept([...tried, ...avoided])) ?? this.#pickExcept(tried)
    return holder && { head: at, holder }
  }

  #pickExcept(links: readonly Link[]): Holder | undefined {
    return this.#parts.balancer.pick(this.needs, links === NONE ? undefined : (link) => !links.includes(link))
  }

  #wait<T>(ready: () => T | undefined, sinceMs = this.#startMs): Promise<T | undefined> {
    return this.#parts.head.wait(ready, Math.min(this.untilMs, sinceMs + WAIT_MS), this.asker.signal)
  }

  /** Notes a failure. */
  #goesOnAfter({ holder, hedge }: Attempt, outcome: Exclude<Outcome, { kind: 'answer' }>): boolean {
    const { metrics } = this.#parts
    if (outcome.kind === 'late' || this.asker.signal.aborted) {
      hedge?.cancel(outcome)
      this.#failure = 'late'
      return false
    }
    this.#tried = [...this.#tried, holder.link]
    this.#failure = isOverload(outcome) ? 'overloaded' : 'unavailable'
    metrics.attemptsFailed.add(1, FAILED_ATTEMPT_LABELS[outcome.kind])
    if (outcome.kind === 'silent' && ++this.#silences === UNRESPONSIVE_REPLICAS_MAX) {
      metrics.poisonRequests.add(1)
      return false
    }
    return this.#limits.repeatable || !mayHaveRun(outcome)
  }

  /** For the calls that the first replica has left open. They keep its head, and so its feed. */
  #askingAt({ head, from }: { readonly head: HeadContext; readonly from: Link }): AskFitting {
    const { balancer, attempts, clock, metrics } = this.#parts
    const links = this.#parts.links.within(feedOf(from.member))
    const { asker, untilMs, needs } = this
    const tried = new Set<Link>()
    /** An archive is often the last to have a new head. */
    const mayCome = (link: Link): boolean => {
      const { status, atMs = 0 } = link.heard() ?? {}
      const isNear = (status?.head?.head.number ?? -Infinity) + NEAR_BLOCKS >= head.head.number
      return !tried.has(link) && status?.phase === 'ready' && isNear && clock.nowMs() - atMs <= SILENT_MS
    }
    return async (body, fits) => {
      const fitting = links.all('replica').filter(fits)
      if (fitting.length === 0) return 'none'
      const pick = () =>
        balancer.pick({ ...needs, part: 'headers' }, (link) => !tried.has(link) && fits(link))
      const sinceMs = clock.nowMs()
      while (tried.size < ATTEMPTS_MAX) {
        const holder = fitting.some(mayCome) ? await this.#wait(pick, sinceMs) : pick()
        if (holder === undefined) break
        tried.add(holder.link)
        metrics.reroutedRequests.add(1)
        asker.explain?.('some calls need more than that replica holds')
        const attempt = attempts.begin({ body, needs, asker, untilMs }, { holder, head }, 'alone')
        const outcome = await attempt.outcome
        attempts.end(attempt, outcome)
        if (outcome.kind === 'answer') return { answer: outcome.answer, from: holder.link }
        if (outcome.kind === 'late' || outcome.kind === 'silent' || asker.signal.aborted) break
      }
      return 'away'
    }
  }
}

function isReferred({ kind }: AnswerItem): boolean {
  return kind === 'forward'
}

/** A call asked for a block that is announced but not served yet. */
function mayKnowLater(answer: Answer): boolean {
  return answer.items.some((item) => item.kind === 'retry')
}

function mayHaveRun({ kind }: Outcome): boolean {
  return kind === 'lost' || kind === 'silent'
}

function isOverload(outcome: Outcome): boolean {
  return outcome.kind === 'refused' && outcome.why === 'overloaded'
}
