/**
 * Checker for the availability of a cluster on several hosts, before, during and after one outage:
 * - a gateway that the outage spares fails no read, holds none for long, and keeps its head moving;
 * - a gateway that reaches a replica serves finalized blocks, with or without a lease;
 * - a gateway fails a read, or holds it for long, only if it has failed `/ready` in the meantime;
 * - within seconds of the healing, every gateway is ready, is at the head and uses every replica.
 */
import type { Outage } from '#sim/fault/host-faults.ts'
import type { Purpose } from '#sim/user/caller.ts'
import { type Exchange, RETRYABLE_CODES } from '#sim/user/exchange.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import type { CheckerDeps } from './checker.ts'

/** What an outage cost the callers. */
export interface OutageCost {
  /** The longest read at a gateway that was spared. */
  heldMs: number
  /** The longest time for which such a gateway lacked a block that the chain had. */
  lagMs: number
  /** The time from the healing until the cluster was whole. */
  recoveryMs: number
  failedReads: number
  /** Batches about finalized blocks that were served without a lease. */
  readsWithoutLease: number
}

const TAKEOVER_MS_MAX = 3_000
/** A read at a ready gateway may wait for a takeover, and then for a dead link to be given up. */
const READY_HOLD_MS_MAX = 6_000
const LAG_MS_MAX = 6_000
const RECOVERY_MS_MAX = 5_000
/** After random loss, a segment may still be waiting for its next retransmission. */
const LOSSY_RECOVERY_MS_MAX = 15_000
/** A replica that learns late of a reorg to a shorter branch holds its old head for two block times. */
const HOLD_MS_MAX = 5_000
/** A head that is no older than this counts as current. */
const CURRENT_MS = 1_000

interface Request {
  readonly sentMs: number
  readonly caller: Incarnation | undefined
}

export class AvailabilityChecker {
  readonly cost: OutageCost = { heldMs: 0, lagMs: 0, recoveryMs: 0, failedReads: 0, readsWithoutLease: 0 }
  readonly #deps: CheckerDeps
  readonly #pending = new Set<Request>()
  /** When each gateway last failed `/ready`. */
  readonly #unreadyMs: number[] = []
  /** Since when the chain has had a block with each number. */
  readonly #reachedMs: number[] = []
  #outage: Outage | undefined
  #hasShortened = false
  #healedMs = Infinity
  #recoveredMs = Infinity

  constructor(deps: CheckerDeps) {
    this.#deps = deps
  }

  begin(outage: Outage): void {
    this.#outage = outage
  }

  healed(): void {
    this.#healedMs = this.#deps.world.scheduler.nowMs()
  }

  /** Returns when the cluster was whole again, or Infinity. */
  recoveredMs(): number {
    return this.#recoveredMs
  }

  /** Records a request to a gateway, and returns the function that judges its outcome. */
  onRequest(
    gateway: number,
    purpose: Purpose,
    caller: Incarnation | undefined,
  ): (exchange: Exchange) => void {
    const request = { sentMs: this.#deps.world.scheduler.nowMs(), caller }
    this.#pending.add(request)
    return (exchange) => {
      this.#pending.delete(request)
      if (purpose !== 'send') this.#checkRead(gateway, purpose, exchange)
    }
  }

  onSample(): void {
    const { world, consensus, cluster } = this.#deps
    const nowMs = world.scheduler.nowMs()
    const { number } = consensus.canonical().head
    this.#hasShortened ||= this.#outage !== undefined && number + 1 < this.#reachedMs.length
    this.#reachedMs.length = Math.min(this.#reachedMs.length, number + 1)
    while (this.#reachedMs.length <= number) this.#reachedMs.push(nowMs)
    for (const [i, { name }] of cluster.gateways.entries()) {
      this.#probe(i)
      const outage = this.#outage
      if (outage === undefined || outage.stopsHead || outage.affected.includes(i)) continue
      this.cost.lagMs = Math.max(this.cost.lagMs, this.#lagMs(i))
      if (this.#lagMs(i) > LAG_MS_MAX && !outage.isLossy) this.#fail(`the head of ${name} has stalled`)
    }
    if (nowMs < this.#healedMs || this.#recoveredMs < Infinity) return
    const defect = this.findDefect()
    this.cost.recoveryMs = nowMs - this.#healedMs
    const maxMs = this.#outage?.isLossy ? LOSSY_RECOVERY_MS_MAX : RECOVERY_MS_MAX
    if (defect === undefined) this.#recoveredMs = nowMs
    else if (this.cost.recoveryMs > maxMs + (this.#hasShortened ? HOLD_MS_MAX : 0))
      this.#fail(`${this.cost.recoveryMs.toFixed(0)} ms after the healing, ${defect}`)
  }

  /** Describes the first way in which the cluster is not whole. */
  findDefect(): string | undefined {
    const { world, cluster } = this.#deps
    const nowMs = world.scheduler.nowMs()
    for (const [i, { name }] of cluster.gateways.entries()) {
      const status = cluster.runningGateway(i)?.status()
      if (status === undefined || this.#unreadyMs[i] === nowMs) return `${name} is not ready`
      const { group, replicas, masters } = status
      if (!group?.hasLease) return `${name} has no lease: ${group?.noLeaseReason}`
      if (group.voters.length !== cluster.gateways.length)
        return `${name} knows of ${group.voters.length} voters`
      if (this.#lagMs(i) > CURRENT_MS) return `${name} is still at block ${status.head?.number}`
      if (replicas.filter(({ routable }) => routable).length < cluster.replicas.length)
        return `${name} does not use every replica`
      if (masters.some(({ client }) => client === 'unlinked')) return `${name} does not reach every master`
    }
    const isHeld = ({ sentMs, caller }: Request) => sentMs < this.#healedMs && caller?.isAlive()
    return this.#outage && [...this.#pending].some(isHeld) ? 'a request is still held' : undefined
  }

  #checkRead(
    gateway: number,
    purpose: Purpose,
    { user, sentMs, receivedMs, outcome, queries }: Exchange,
  ): void {
    const outage = sentMs < this.#recoveredMs ? this.#outage : undefined
    const heldMs = receivedMs - sentMs
    const isFailure = (item: object): boolean =>
      'error' in item &&
      (purpose !== 'recent' || RETRYABLE_CODES.includes((item.error as { code: number }).code))
    const failure = outcome.kind === 'failed' ? outcome.reason : outcome.items.find(isFailure)
    const isSpared = !(purpose === 'finalized' ? outage?.withoutReplicas : outage?.affected)?.includes(
      gateway,
    )
    if (failure !== undefined) this.#probe(gateway)
    const wasReady = (this.#unreadyMs[gateway] ?? -Infinity) < sentMs - CURRENT_MS
    const read = (): string => `${JSON.stringify(queries)} of ${user}, after ${heldMs.toFixed(0)} ms`
    if (failure !== undefined) this.cost.failedReads++
    else if (outcome.kind === 'responded' && outcome.head === undefined) this.cost.readsWithoutLease++
    // A call about a block that the gateway lacks waits for that block, whether or not the gateway is healthy.
    if (purpose === 'recent') return
    if (failure !== undefined && (isSpared || wasReady))
      this.#fail(
        `a gateway that was ${isSpared ? 'spared' : 'ready'} failed ${read()}: ${JSON.stringify(failure)}`,
      )
    if (isSpared)
      this.cost.heldMs = Math.max(this.cost.heldMs, outage?.affected.includes(gateway) ? 0 : heldMs)
    if (this.#outage?.isLossy) return
    const isUntouched = isSpared && !this.#outage?.affected.includes(gateway)
    if (
      isUntouched &&
      heldMs > ((sentMs < this.#healedMs ? outage?.holdMsMax : undefined) ?? TAKEOVER_MS_MAX)
    )
      this.#fail(`a gateway that was spared held ${read()}`)
    if ((isSpared || wasReady) && heldMs > READY_HOLD_MS_MAX)
      this.#fail(`a gateway that was ${isSpared ? 'able to serve it' : 'ready'} held ${read()}`)
  }

  /** Requests `/ready` as a load balancer would, without the cost of a connection. */
  #probe(index: number): void {
    const { world, cluster } = this.#deps
    const nowMs = world.scheduler.nowMs()
    const gateway = cluster.gateways[index]?.isPaused() ? undefined : cluster.runningGateway(index)
    if (gateway === undefined) return void (this.#unreadyMs[index] = nowMs)
    const { signal } = new AbortController()
    const request = {
      method: 'GET',
      target: '/ready',
      headers: {},
      body: new Uint8Array(),
      remote: 'probe',
      signal,
    }
    void Promise.resolve(gateway.handle(request)).then(({ status }) => {
      if (status !== 200) this.#unreadyMs[index] = nowMs
    })
  }

  #lagMs(index: number): number {
    const { world, cluster } = this.#deps
    const nowMs = world.scheduler.nowMs()
    const served = cluster.runningGateway(index)?.status().head?.number ?? 0
    return nowMs - (this.#reachedMs[served + 1] ?? nowMs)
  }

  #fail(what: string): void {
    this.#deps.world.violate('live', what)
  }
}
