/**
 * Describes the replicas for the planner, which decides when a request goes to which server, or *source*
 * (plan.ts). It reports their states, sends the request, and classifies the outcome of each attempt.
 *
 * Each source is a *stream*: the connection to one RPC thread of a replica. A *part* of the chain is what a
 * replica must store for a request, such as the state, or the index of transactions, receipts and logs.
 */
import { blocksLasting } from '#ethereum/chain/block/window.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { covers, type NeededPart } from '#ethereum/chain/part.ts'
import type { HeadView } from '#gateway/head/head.ts'
import { FAILED_ATTEMPT_LABELS, type GatewayMetrics } from '#gateway/metrics.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Link } from '#cluster/link/client.ts'
import { STATUS_INTERVAL_MS } from '#cluster/link/codec/link.ts'
import type { Outcome } from '#cluster/link/requests.ts'
import type { ForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'
import type { RpcResponse } from '#ethereum/rpc/server/response.ts'
import type { Attempt, Attempts } from './attempts.ts'
import type { Balancer, Holder } from './balancer.ts'
import { feedOf, type Links } from './links.ts'
import { routingLimits } from './limits.ts'
import { type FeedHead, hasFullState, isStalled, isWithin, silentSinceMs } from './members.ts'
import type { Source } from './plan.ts'
import type { Requirements } from './requirements.ts'
import type { CallLimits, Reply } from './route-loop.ts'
import type { SilentLoad } from './silent-load.ts'
import { headId } from '#ethereum/chain/block/decided-head.ts'

/** A replica that lags by more blocks than this is not waited for, even if it had the served head a moment ago. */
const NEAR_BLOCKS = blocksLasting(1_000)

export interface ReplicaDeps {
  readonly head: Pick<HeadView, 'outages'>
  readonly links: Pick<Links, 'all' | 'get' | 'lost'>
  readonly balancer: Balancer
  readonly attempts: Attempts
  readonly silentLoad: Pick<SilentLoad, 'isBusy'>
  readonly clock: Clock
  readonly metrics: GatewayMetrics
}

export interface ReplicaResponse {
  readonly kind: 'response'
  readonly response: RpcResponse
  readonly head: HeadContext
  readonly from: Link
  readonly isCached?: true
  /** True if no other attempt has sent the same body. */
  readonly wasSentOnce?: boolean
}

/** A replica's stream that fell silent while it had the request. */
export interface Silence {
  readonly link: Link
  /**
   * The last status before the silence. A replica sends a status periodically, and is *silent* once that is
   * overdue.
   */
  readonly last: ReturnType<Link['lastStatus']>
}

/** A replica's stream as a source. `holder` is set if it has the served head, and can therefore get the request. */
type ReplicaSource = Source & { readonly id: Link; readonly holder: Holder | undefined }

export class ReplicaSources {
  readonly silences: Silence[]
  readonly #needs: Requirements
  readonly #deps: ReplicaDeps
  /**
   * The replica that was last found silent. Its other streams are avoided, because they are probably stalled
   * too.
   */
  #silentGroup: string | undefined

  constructor(needs: Requirements, silences: readonly Silence[], deps: ReplicaDeps) {
    this.silences = [...silences]
    this.#needs = needs
    this.#deps = deps
  }

  /**
   * Lists the connected streams of a head's feed that store a part of the chain, each with its state. One
   * with the served head is `ready`. Any other is `silent` if its status is overdue, and otherwise `behind`.
   * A stream that is behind is waited for only if it is within `NEAR_BLOCKS` of the head.
   *
   * @param reason why a replica could not serve the call. If it lacked the state, a complete replica that has
   * only just lost the served head counts as `busy`, so that the call waits for it instead of going to a
   * node.
   */
  list(at: FeedHead, part: NeededPart, reason?: ForwardReason): ReplicaSource[] {
    const { links, balancer, head, clock } = this.#deps
    const holders = balancer.holding(part)
    return links.all('replica').flatMap((link): ReplicaSource | [] => {
      const holder = holders.find((one) => one.link === link)
      const source = { id: link, tier: 'replica', holder, sinceMs: -Infinity } as const
      if (holder !== undefined) return { ...source, state: 'ready' }

      const { member, address } = link
      const isOtherFeed = at.feed !== undefined && at.feed !== feedOf(member)
      if (!covers(member.holds ?? 'all', part) || isOtherFeed) return []

      // The stream lacks the served head. Its state, and the time at which it last had that head (`sinceMs`),
      // decide how long the request waits for it.
      const sinceMs = head.outages.lastHeldMs(address)
      const isRecent = clock.nowMs() < sinceMs + routingLimits.completeWaitMaxMs.value
      if (reason === 'missing_state' && isRecent && hasFullState(link)) return { ...source, state: 'busy' }
      if (isStalled(link, clock)) return { ...source, state: 'silent', sinceMs }
      if (isWithin(NEAR_BLOCKS, link, at, clock)) return { ...source, state: 'behind', sinceMs }
      return { ...source, state: 'behind' }
    })
  }

  /** Lists the replicas that stored a part when their connections were lost. */
  lost(part: NeededPart): (Source & { readonly id: Link })[] {
    const { links, head, clock } = this.#deps
    return links.lost('replica').flatMap((id) => {
      const sinceMs = Math.min(head.outages.lastHeldMs(id.address), clock.nowMs())
      const isKnown = id.lastStatus()?.status.kind === 'status' && covers(id.member.holds ?? 'all', part)
      return isKnown ? { id, tier: 'replica', state: 'down', sinceMs } : []
    })
  }

  /**
   * Returns a placeholder source for all replicas of a part while none has the served head, so that the
   * request waits in case they are restarting. Otherwise the list is empty. The placeholder is `busy` instead
   * of `down` if replicas have just fallen silent with many requests in flight, which suggests load and not a
   * failure.
   */
  absent(part: NeededPart): Source[] {
    const { balancer, head, silentLoad, clock } = this.#deps
    if (balancer.holding(part).length > 0) return []

    const sinceMs = Math.min(head.outages.sinceMs(part), clock.nowMs())
    return [{ id: part, tier: 'replica', state: silentLoad.isBusy() ? 'busy' : 'down', sinceMs }]
  }

  /**
   * Lists a replica's stream for each time that it stalled with this request. The planner stops a request
   * that stalls several, because it is probably the cause.
   */
  stalled(): Link[] {
    return this.silences.filter(mayBeStall).map(({ link }) => this.#deps.links.get(link.address) ?? link)
  }

  /**
   * Lets the balancer pick one of `due`, the sources that may get the request now. Returns undefined if they
   * are not replicas.
   *
   * @param avoided streams to use only if no other is due
   */
  choose<S extends Source>(due: readonly S[], avoided: readonly Link[] = []): S | undefined {
    // Request only `headers`, which every replica stores, because `due` is already limited to those with the
    // right part.
    const needs = { ...this.#needs, part: 'headers' } as const
    const pick = (fits: (link: Link) => boolean): Holder | undefined =>
      this.#deps.balancer.pick(needs, (link) => due.some(({ id }) => id === link) && fits(link))

    const holder =
      pick((link) => link.group !== this.#silentGroup && !avoided.includes(link)) ?? pick(() => true)
    return holder && due.find(({ id }) => id === holder.link)
  }

  /**
   * Sends a body to a replica, and resolves to the outcome for the planner. A `hedged` request may also be
   * sent to a second replica if the first is slow.
   */
  send(
    body: Uint8Array,
    { holder, head, how }: Pick<Attempt, 'holder' | 'head'> & { readonly how: 'hedged' | 'unhedged' },
    { untilMs, caller }: CallLimits,
  ): Promise<Reply<ReplicaResponse>> {
    return this.#finish(
      this.#deps.attempts.begin({ body, needs: this.#needs, caller, untilMs }, { holder, head }, how),
    )
  }

  /**
   * Classifies the outcome of an attempt that has ended. If it has failed, but the request was also sent to a
   * second replica (its `hedge`), that one may still answer.
   */
  async replyTo(attempt: Attempt, outcome: Outcome): Promise<Reply<ReplicaResponse>> {
    const { head, holder, hedge, request, sentMs } = attempt
    if (outcome.kind === 'response') {
      const response = this.#deps.attempts.resumable(attempt, outcome.response)
      return { kind: 'answer', value: { kind: 'response', response, head, from: holder.link } }
    }

    if (outcome.kind === 'late' || request.caller.signal.aborted) {
      hedge?.cancel(outcome)
      return { kind: 'lost' }
    }

    this.#deps.metrics.attemptsFailed.add(1, FAILED_ATTEMPT_LABELS[outcome.kind])
    if (outcome.kind === 'silent') this.#noteSilence(holder.link, sentMs)

    const second = hedge && (await this.#finish(hedge.attempt))
    if (second?.kind === 'answer') return second

    // Tell the planner that the replica no longer has the request's head (`left`), that the call may have run
    // (`lost`), or that it had no effect. In the last case the replica may be asked again (`deferred`),
    // unless it has reported a failure (`refused`).
    if (outcome.kind === 'notHeld') return { kind: 'left', left: headId(head) }
    if (outcome.kind === 'lost') return { kind: 'lost' }
    return { kind: outcome.kind === 'rejected' && outcome.reason === 'failed' ? 'refused' : 'deferred' }
  }

  async #finish(attempt: Attempt): Promise<Reply<ReplicaResponse>> {
    const outcome = await attempt.outcome
    this.#deps.attempts.end(attempt, outcome)
    return this.replyTo(attempt, outcome)
  }

  /**
   * Records that a stream fell silent with this request. It does not count towards `stalled` if the silence
   * began before the request was sent, because the request cannot have caused it then.
   */
  #noteSilence(link: Link, sentMs: number): void {
    this.#silentGroup = link.group

    // An idle gateway asks for statuses less often, so the first silence may have begun well after the last
    // status, and `silentSinceMs` allows for that. From then on statuses are frequent, so a later silence
    // counts from the last one.
    const last = link.lastStatus()
    const sinceMs = this.silences.length === 0 ? silentSinceMs(link) : (last?.atMs ?? sentMs)
    if (sentMs - sinceMs <= 2 * STATUS_INTERVAL_MS.fast) this.silences.push({ link, last })
  }
}

/**
 * Returns true if a silence may have been a stall, which the request could have caused. It returns false once
 * the network is known to be the cause: the host is unreachable, or the replica is back and reports no new
 * stall.
 */
function mayBeStall({ link, last }: Silence): boolean {
  const now = link.lastStatus()
  return !link.wasUnreachable() && (now === last || stallsOf(now) !== stallsOf(last))
}

function stallsOf(last: Silence['last']): number | undefined {
  return last?.status.kind === 'status' ? last.status.stalls : undefined
}
