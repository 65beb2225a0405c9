/**
 * Finds the replica that answers a body of calls. The body is bound to one served head, and goes to a holder of that head that has what it
 * needs. After a failure another holder is asked. If a replica falls silent over a request, the request is tried once more and then
 * refused, because it may have stopped the replica. If a reorganisation takes the head away, the body is bound to the new one. The time to
 * wait for a head or a holder is shorter than the request's.
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import type { Answer, AnswerItem } from '#rpc/answer.ts'
import type { Head } from '#roles/gateway/head.ts'
import type { Links } from './links.ts'
import { type Attempt, type AttemptParts, Attempts, type Errand } from './attempts.ts'
import { Balancer, type Holder } from './balancer.ts'
import { BLOCK_READS, type Needs } from './needs.ts'
import { type Answered, type AskFitting, refer } from './referral.ts'
import type { Link } from '#link/link.ts'
import type { Asker, Outcome } from '#link/requests.ts'
import { gatewayLimits } from '#roles/gateway/limits.ts'

/** Time that a request waits for a head or block that is not served yet (architecture §9). */
export const WAIT_MS = gatewayLimits.waitTimeMaxMs.value
/** Attempts of one request, over all heads that it was bound to. */
const ATTEMPTS_MAX = gatewayLimits.attemptsMax.value
const SILENCES_MAX = gatewayLimits.silencesMax.value

const NONE: readonly Link[] = []

export type Routed =
  | (Answered & { readonly kind: 'answer'; readonly head: HeadContext })
  /** No head is served, the head is below `minBlock`, or no holder could be asked in time. */
  | { readonly kind: 'unavailable' }
  | { readonly kind: 'overloaded' }
  /** The request's own time is over. */
  | { readonly kind: 'late' }

export interface Router {
  /** Answers the body at one head whose number is at least `minBlock`. */
  ask(
    body: Uint8Array,
    limits: {
      readonly minBlock: number
      readonly untilMs: number
      readonly asker: Asker
      /** False where a call of the body may not run twice. */
      readonly repeatable: boolean
      /** Undefined for the gateway's own reads of blocks. */
      readonly needs?: Needs
    },
  ): Promise<Routed>
  /** The head that `ask` would bind to now; undefined where it would wait. */
  boundNow(limits: { readonly minBlock: number; readonly asker: Asker }): HeadContext | undefined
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
  const attempts = new Attempts(balancer, parts)

  return {
    boundNow: ({ minBlock, asker }) => head.bind(clock.nowMs(), minBlock, asker.burst),
    async head(minBlock, asker) {
      const startMs = clock.nowMs()
      const bind = (): HeadContext | undefined => head.bind(startMs, minBlock, asker.burst)
      return bind() ?? head.wait(bind, startMs + WAIT_MS, asker.signal)
    },
    async ask(body, { minBlock, untilMs, asker, repeatable, needs = BLOCK_READS }) {
      const errand = { body, needs, asker, untilMs }
      const startMs = clock.nowMs()
      const waitUntilMs = Math.min(untilMs, startMs + WAIT_MS)
      let { burst } = asker
      let tried: readonly Link[] = NONE
      let last: Attempt | undefined
      let bound: HeadContext | undefined
      let failure: Routed['kind'] & ('unavailable' | 'overloaded') = 'unavailable'
      let silences = 0

      const choose = (): Chosen | undefined => {
        const at = head.bind(startMs, minBlock, burst)
        if (at === undefined) return undefined
        if (at.position !== bound?.position) {
          // A later head than the one that failed, or the first: every replica may be asked again.
          bound = at
          tried = NONE
        }
        const holder = balancer.pick(needs, tried === NONE ? undefined : (link) => !tried.includes(link))
        return holder && { head: at, holder }
      }

      for (let count = 0; count < ATTEMPTS_MAX; count++) {
        let attempt: Attempt | undefined = last?.hedge?.attempt
        if (attempt === undefined) {
          // A later head does not help overloaded replicas, so the user is told at once to retry.
          const chosen: Chosen | undefined =
            choose() ??
            (failure === 'overloaded' ? undefined : await head.wait(choose, waitUntilMs, asker.signal))
          if (chosen === undefined) break
          attempt = attempts.begin(errand, chosen, repeatable && count === 0 ? 'hedged' : 'alone')
        }
        const outcome: Outcome = await attempt.outcome
        attempts.end(attempt, outcome)
        const { head: at, holder } = attempt
        // Another attempt after these needs a later head than that of the burst.
        if (outcome.kind === 'notHeld' || outcome.kind === 'answer') burst = undefined
        last = outcome.kind === 'answer' ? undefined : attempt
        if (outcome.kind === 'answer') {
          const own = { kind: 'answer', answer: outcome.answer, head: at, from: holder.link } as const
          const routed = own.answer.items.some(isReferred)
            ? { ...own, ...(await refer(body, own, askingAt(at, errand))) }
            : own
          if (mayKnowLater(routed.answer) && (await isLaterServed(at, waitUntilMs, asker.signal))) continue
          return routed
        }
        if (outcome.kind === 'late' || asker.signal.aborted) {
          attempt.hedge?.cancel(outcome)
          return { kind: 'late' }
        }
        tried = [...tried, holder.link]
        parts.metrics.attemptsFailed.add(1, { reason: outcome.kind })
        failure = isOverload(outcome) ? 'overloaded' : 'unavailable'
        if (outcome.kind === 'silent' && ++silences === SILENCES_MAX) {
          parts.metrics.suspects.add(1)
          break
        }
        if (!repeatable && mayHaveRun(outcome)) break
      }
      asker.explain?.(`no replica with ${needs.part} has answered at the served head`)
      return { kind: failure }
    },
  }

  /** For the calls that the first replica has left open. They keep its head. */
  function askingAt(at: HeadContext, errand: Errand): AskFitting {
    const { asker, untilMs } = errand
    const needs = { ...errand.needs, part: 'headers' } as const
    const tried = new Set<Link>()
    return async (body, fits, wanted) => {
      const pick = () => balancer.pick(needs, (link) => !tried.has(link) && fits(link))
      const waitUntilMs = Math.min(untilMs, clock.nowMs() + WAIT_MS)
      while (tried.size < ATTEMPTS_MAX) {
        const holder = wanted === 'required' ? await head.wait(pick, waitUntilMs, asker.signal) : pick()
        if (holder === undefined) break
        tried.add(holder.link)
        parts.metrics.referrals.add(1)
        asker.explain?.(`some calls need more than that replica holds`)
        const attempt = attempts.begin({ ...errand, body }, { holder, head: at }, 'alone')
        const outcome = await attempt.outcome
        attempts.end(attempt, outcome)
        if (outcome.kind === 'answer') return { answer: outcome.answer, from: holder.link }
        if (outcome.kind === 'late' || asker.signal.aborted) break
      }
      return undefined
    }
  }

  /** True as soon as a later head is served. */
  async function isLaterServed(at: HeadContext, untilMs: number, signal: AbortSignal): Promise<boolean> {
    const later = (): true | undefined => ((head.served()?.position ?? 0) > at.position ? true : undefined)
    return (await head.wait(later, untilMs, signal)) === true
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
