/**
 * A master's side of maintenance *leases*. A lease allows one node to stall, for example during a restart,
 * and is granted only while enough other nodes are serving. The master appends a lease request to the feed
 * and reads the decision back.
 *
 * A lease ends when its holder next reports the phase `serving` in a heartbeat, the record that a master
 * periodically writes to the feed. The master therefore reports `maintaining` from the moment of the request,
 * or a heartbeat that followed the request would end the new lease. After the lease, it reports `serving`
 * again only once its node has responded.
 *
 * The master also reports the leases of all masters to the operator: which nodes may stall, whether enough
 * other nodes are serving, and which leases have been open for too long.
 */
import type { ProverName } from '#master/prove/prover.ts'
import { bigintFrom } from '#base/lib/bytes.ts'
import type { Timer } from '#base/io/clock.ts'
import type { LeaseEffect, OpenLease } from '#cluster/feed/fork-choice/leases.ts'
import { formatLeaseId, type RecordBody } from '#cluster/feed/records/records.ts'
import type { ClientCareStatus, ClientCareTracker } from '#master/status/client-care-status.ts'
import { aborted } from '#base/lib/abort.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import { masterNotReadyReason } from '#master/status/health.ts'
import { masterLimits } from '#master/limits.ts'
import type { LeaseView } from '#master/feed/read-back.ts'
import type { FollowerDeps, FollowerOptions } from '#master/deps.ts'
import type { MasterConditions } from '#master/metrics.ts'
import type { NodeHead } from '#master/status/node-head.ts'
import type { ReportedState } from '#master/status/reported-state.ts'

export interface MaintenanceRequest {
  readonly reason: string
  readonly alarmAfterMs: number
  readonly override: boolean
}

export type MaintenanceDecision =
  | { readonly kind: 'granted'; readonly lease: bigint }
  | { readonly kind: 'rejected'; readonly reason: string }

export interface MaintenanceStatus {
  readonly master: string
  /** False until the feed has been read to its end. Nothing is known about leases before then. */
  readonly ready: boolean
  /** How this master proves blocks, such as `witness`; null until that is chosen. */
  readonly source: ProverName | null
  /** Leases of all masters. */
  readonly open: readonly {
    readonly lease: string
    /** The ID of the master that holds the lease. */
    readonly holder: string
    readonly client: string
    readonly reason: string
    /** True if fewer other nodes are serving than the lease required. */
    readonly tooFewClients: boolean
  }[]
  readonly masters: readonly {
    readonly master: string
    readonly client: string
    /** Why its node is not serving; null if it is. */
    readonly reason: string | null
  }[]
  /**
   * The state of each enabled task that looks after the node: trie flushes, peering and Engine API catch-up.
   */
  readonly clientCare: readonly ClientCareStatus[]
  /** The conditions of this master only (base/telemetry/condition-table.ts). */
  readonly conditions: readonly ConditionCode[]
}

export interface MaintenanceFeed {
  /** Appends a record. Resolves with true once it is on the feed, or with false if too many are queued. */
  readonly append: (body: RecordBody) => Promise<boolean>
  readonly leases: LeaseView
}

const NOT_READY: MaintenanceDecision = {
  kind: 'rejected',
  reason: 'this master is still catching up with the feed: try again',
}
const QUEUE_FULL: MaintenanceDecision = {
  kind: 'rejected',
  reason: 'too many requests are queued for the feed: try again',
}
const LEASE_BYTES = 8
/** How many other nodes must serve at the head during a lease. */
const OTHER_NODES_MIN = 1
const CONFIRM_TIMEOUT_MS = masterLimits.maintenanceKeepAliveMs.value

export interface MaintenanceParts {
  readonly options: Pick<FollowerOptions, 'id' | 'clientId'>
  readonly deps: Pick<FollowerDeps, 'clock' | 'random' | 'log' | 'metrics'>
  readonly nodeHead: NodeHead
  readonly reported: ReportedState
  readonly conditions: MasterConditions
  readonly clientCare: ClientCareTracker
  /** Returns how this master proves blocks, or undefined until the node is identified. */
  readonly proofSource: () => ProverName | undefined
}

/** Requests, holds and ends this master's maintenance lease. */
export class Maintenance {
  readonly #parts: MaintenanceParts
  readonly #alarms: LeaseAlarms
  /** The requests of this process that wait for the feed's decision, by lease ID. */
  readonly #pendingDecisions = new Map<bigint, (decision: MaintenanceDecision) => void>()
  #feed: MaintenanceFeed | undefined

  /** The ID of the lease that this master holds. */
  #held: bigint | undefined
  /** When the lease's user, such as `drover maintain`, last confirmed that lease by requesting its status. */
  #confirmedAtMs: number | undefined
  #confirmTimer: Timer | undefined

  constructor(parts: MaintenanceParts) {
    this.#parts = parts
    this.#alarms = new LeaseAlarms(parts)
  }

  /**
   * Connects to the feed that the master has joined, and applies its open leases. Undefined disconnects from
   * the feed.
   */
  setFeed(feed: MaintenanceFeed | undefined): void {
    this.#feed = feed
    for (const lease of feed?.leases.open() ?? []) this.apply({ kind: 'granted', lease })
  }

  /** Returns why this master's node should not receive calls, or undefined if it is ready. */
  notReadyReason(): string | undefined {
    return masterNotReadyReason(this.#parts.reported, this.#parts.conditions)
  }

  /**
   * Requests a lease and resolves with the feed's decision. If the signal is aborted first, a lease that is
   * granted later is ended immediately.
   */
  async begin(request: MaintenanceRequest, signal: AbortSignal): Promise<MaintenanceDecision> {
    const feed = this.#feed
    if (feed === undefined) return NOT_READY
    if (this.#parts.reported.maintaining)
      return { kind: 'rejected', reason: 'this master is already under maintenance' }

    // Do not request a lease that would be denied. The request alone makes this master report `maintaining`,
    // so that it would lose its place as the leader. An operator's `override` skips this check.
    const reason = request.override
      ? undefined
      : feed.leases.rejectionReason(this.#parts.options.clientId, OTHER_NODES_MIN)
    if (reason !== undefined) return { kind: 'rejected', reason }

    this.#parts.reported.setMaintaining(true)
    const lease = bigintFrom(this.#parts.deps.random.bytes(LEASE_BYTES))
    const requesting = this.#requestLease(lease, request, feed).then((decision) => this.#settle(decision))
    const decision = await Promise.race([requesting, aborted(signal).then(() => undefined)])
    if (decision !== undefined) return decision

    // The caller has given up, so end the lease if it is still granted.
    void requesting.then(({ kind }) => {
      if (kind === 'granted') this.#serveAgain()
    })
    return { kind: 'rejected', reason: 'the request was cancelled' }
  }

  /**
   * Marks the work as done. The lease ends once the node is seen to work again. Returns false if no lease
   * is held.
   *
   * @param lease the lease to end. A caller names its own, because that may have ended already, and another
   * caller may hold a new one.
   */
  end(lease = this.#held): boolean {
    if (this.#held === undefined || lease !== this.#held) return false
    this.#serveAgain()
    return true
  }

  /** Force-releases any master's lease on behalf of an operator. Resolves with false if it is not open. */
  async release(lease: bigint): Promise<boolean> {
    const feed = this.#feed
    const isOpen = feed !== undefined && feed.leases.open().some(({ id }) => id === lease)
    if (!isOpen) return false
    return feed.append({ kind: 'maintenanceRelease', lease })
  }

  /**
   * Returns the maintenance status.
   *
   * @param lease the lease that the caller works under. The call keeps it alive, even if it was granted
   *   before this master restarted.
   */
  status(lease?: bigint): MaintenanceStatus {
    if (lease === this.#held) this.#confirmedAtMs = this.#parts.deps.clock.nowMs()

    const feed = this.#feed
    return {
      master: this.#parts.options.id,
      ready: feed !== undefined,
      source: this.#parts.proofSource() ?? null,
      open: (feed?.leases.open() ?? []).map(({ id, holder, client, reason }) => ({
        lease: formatLeaseId(id),
        holder,
        client,
        reason,
        tooFewClients: this.#alarms.hasTooFewClients(id),
      })),
      masters: (feed?.leases.statuses() ?? []).map(({ master, client, reason }) => ({
        master,
        client,
        reason: reason ?? null,
      })),
      clientCare: this.#parts.clientCare.all(),
      conditions: this.#parts.conditions.all(),
    }
  }

  /**
   * Applies what a feed record has done to the leases, such as granting or ending one. These effects arrive
   * in feed order, and are ignored until the master has joined its feed.
   */
  apply(effect: LeaseEffect): void {
    const { log, metrics } = this.#parts.deps
    if (this.#feed === undefined) return // from before this master started

    switch (effect.kind) {
      case 'granted': {
        const { id, holder, client, reason } = effect.lease
        log.info('maintenance started', { lease: formatLeaseId(id), holder, client, reason })
        this.#alarms.watch(effect.lease)
        if (holder === this.#parts.options.id && !this.#pendingDecisions.has(id)) this.#resume(id)
        this.#decide(id, { kind: 'granted', lease: id })
        break
      }
      case 'rejected':
        log.info('maintenance request denied', { holder: effect.holder, reason: effect.reason })
        this.#decide(effect.id, { kind: 'rejected', reason: effect.reason })
        break
      case 'ended': {
        const { id, holder } = effect.lease
        log.info('maintenance ended', { lease: formatLeaseId(id), holder, by: effect.by })
        this.#alarms.clear(id)
        if (this.#held === id) this.#serveAgain() // released by an operator
        break
      }
      case 'tooFewClients':
        this.#alarms.raiseTooFewClients(effect.lease, effect.serving)
        break
    }

    metrics.maintenanceLeases.set(this.#feed?.leases.open().length ?? 0)
  }

  /** Appends a lease request to the feed, and resolves with the decision once that is read back. */
  async #requestLease(
    lease: bigint,
    { reason, alarmAfterMs, override }: MaintenanceRequest,
    feed: MaintenanceFeed,
  ): Promise<MaintenanceDecision> {
    const { promise, resolve } = Promise.withResolvers<MaintenanceDecision>()
    this.#pendingDecisions.set(lease, resolve)

    const client = this.#parts.options.clientId
    const body = {
      kind: 'maintenanceLease',
      lease,
      client,
      reason,
      others: OTHER_NODES_MIN,
      alarmAfterMs,
      override,
    } as const

    if (await feed.append(body)) return promise
    this.#pendingDecisions.delete(lease)
    return QUEUE_FULL
  }

  /** Passes the feed's decision to the request that waits for it, if that came from this process. */
  #decide(lease: bigint, decision: MaintenanceDecision): void {
    this.#pendingDecisions.get(lease)?.(decision)
    this.#pendingDecisions.delete(lease)
  }

  /** Holds a granted lease, or leaves maintenance after a rejection. Returns the decision. */
  #settle(decision: MaintenanceDecision): MaintenanceDecision {
    if (decision.kind === 'granted') this.#hold(decision.lease, 'confirmed')
    else this.#parts.reported.setMaintaining(false)
    return decision
  }

  /** Takes over a lease that this master was granted before it restarted. */
  #resume(lease: bigint): void {
    this.#parts.reported.setMaintaining(true)
    this.#hold(lease, 'ended')
  }

  /**
   * Holds a lease until it ends, or until its user fails to confirm it within `CONFIRM_TIMEOUT_MS`. The
   * master then gives the lease up, so that it ends as soon as the node serves.
   *
   * @param until for how long confirmations are needed. A new lease needs only one (`confirmed`), which shows
   * that the response that granted it has arrived. A lease from before a restart of the master needs periodic
   * ones until it has `ended`, because its user may be gone.
   */
  #hold(lease: bigint, until: 'confirmed' | 'ended'): void {
    const { clock } = this.#parts.deps
    this.#held = lease
    this.#confirmedAtMs = undefined
    const sinceMs = clock.nowMs()

    const check = (): void => {
      if (this.#held !== lease) return
      if (until === 'confirmed' && this.#confirmedAtMs !== undefined) return

      const leftMs = (this.#confirmedAtMs ?? sinceMs) + CONFIRM_TIMEOUT_MS - clock.nowMs()
      if (leftMs > 0) this.#confirmTimer = clock.after(leftMs, check)
      else this.#serveAgain()
    }
    check()
  }

  /** Gives up the lease and leaves maintenance. The lease ends on the feed with the next `serving` heartbeat. */
  #serveAgain(): void {
    this.#held = undefined
    this.#confirmTimer?.cancel()

    // Make the master fetch and process the node's head again, because the node may have stalled, and must
    // respond before heartbeats report `serving`.
    const { nodeHead, reported } = this.#parts
    nodeHead.forgetProcessed()
    reported.endMaintenance()
    nodeHead.changed.notify()
  }
}

/** Alerts the operator to any master's lease that is overdue, or that leaves too few nodes serving. */
class LeaseAlarms {
  readonly #parts: Pick<MaintenanceParts, 'deps' | 'conditions'>
  readonly #timers = new Map<bigint, Timer>()
  readonly #overdue = new Set<bigint>()
  readonly #tooFewClients = new Set<bigint>()

  constructor(parts: Pick<MaintenanceParts, 'deps' | 'conditions'>) {
    this.#parts = parts
  }

  /** Raises an alarm if the lease stays open for longer than it announced. */
  watch({ id, holder, reason, alarmAfterMs }: OpenLease): void {
    const { log, metrics, clock } = this.#parts.deps
    const alarm = (): void => {
      log.error('maintenance is taking longer than announced', { lease: formatLeaseId(id), holder, reason })
      metrics.maintenanceAlarms.add(1, { reason: 'overdue' })
      this.#overdue.add(id)
      this.#updateCondition()
    }
    this.#timers.set(id, clock.after(alarmAfterMs, alarm))
  }

  /** Reports that only `serving` other nodes are left, fewer than the lease requires. */
  raiseTooFewClients({ id, holder, others }: OpenLease, serving: number): void {
    const { log, metrics } = this.#parts.deps
    this.#tooFewClients.add(id)
    log.error('too few nodes are serving while one is under maintenance', {
      lease: formatLeaseId(id),
      holder,
      serving,
      wanted: others,
    })
    metrics.maintenanceAlarms.add(1, { reason: 'too_few_clients' })
  }

  hasTooFewClients(lease: bigint): boolean {
    return this.#tooFewClients.has(lease)
  }

  clear(lease: bigint): void {
    this.#timers.get(lease)?.cancel()
    this.#timers.delete(lease)
    this.#tooFewClients.delete(lease)
    this.#overdue.delete(lease)
    this.#updateCondition()
  }

  #updateCondition(): void {
    this.#parts.conditions.set('maintenance/overdue', this.#overdue.size > 0)
  }
}
