/**
 * A master's side of maintenance leases, which allow its execution client to stall. The master appends a
 * lease request to the feed and reads the decision back. Its heartbeats report `maintaining` from the request
 * onwards, so that an earlier heartbeat cannot end the new lease. It serves again only after its client has
 * responded.
 *
 * It also reports the leases of all masters to the operator: which clients may stall, whether enough others
 * are serving, and which leases have been open for too long.
 */
import type { Source } from '#chain/block/frame.ts'
import { bigintFrom } from '#lib/bytes.ts'
import type { Timer } from '#io/clock.ts'
import type { LeaseEffect } from '#feed/fork-choice/leases.ts'
import { formatLeaseId, type RecordBody } from '#feed/records/records.ts'
import type { ClientCareStatus } from '#master/session/client-care-status.ts'
import { aborted } from '#lib/abort.ts'
import { whyNotReady } from '#master/session/health.ts'
import { masterLimits } from '#master/limits.ts'
import type { LeaseView } from '#master/feed/read-back.ts'
import { type Session, setPhase } from '#master/session/session.ts'

export interface MaintenanceRequest {
  readonly reason: string
  /** How many other clients must keep serving at the head. Defaults to as many as the head needs. */
  readonly others?: number | undefined
  readonly alarmAfterMs: number
  readonly override: boolean
}

export type MaintenanceDecision =
  | { readonly kind: 'granted'; readonly lease: bigint }
  | { readonly kind: 'rejected'; readonly why: string }

export interface MaintenanceStatus {
  readonly master: string
  /** False until the feed has been read to its end. Nothing is known about leases before then. */
  readonly ready: boolean
  /** The source of the state on which blocks are executed; null until it is chosen. */
  readonly source: Source | null
  /** Leases of all masters. */
  readonly open: readonly {
    readonly lease: string
    readonly holder: string
    readonly client: string
    readonly reason: string
    /** True if fewer other clients are serving than the lease required. */
    readonly tooFewClients: boolean
  }[]
  readonly masters: readonly {
    readonly master: string
    readonly client: string
    /** Why its client is not serving; null if it is. */
    readonly reason: string | null
  }[]
  /** The state of each client care task that is enabled on this master. */
  readonly clientCare: readonly ClientCareStatus[]
  /** The conditions of this master only (telemetry/condition-table.ts). */
  readonly conditions: readonly string[]
}

export interface Maintenance {
  /** Returns why this master's client should not receive calls, or undefined if it is ready. */
  whyNotReady(): string | undefined
  /**
   * Requests a lease and resolves with the feed's decision. If the signal is aborted first, a lease that is
   * granted later is ended immediately.
   */
  begin(request: MaintenanceRequest, signal: AbortSignal): Promise<MaintenanceDecision>
  /**
   * Marks the work as done. The lease ends once the client is seen to work again. Returns false if no lease
   * is held.
   *
   * @param lease end only this lease. It may have ended already, and another caller may hold a new one.
   */
  end(lease?: bigint): boolean
  /** Force-releases any master's lease on behalf of an operator. Resolves with false if it is not open. */
  release(lease: bigint): Promise<boolean>
  /**
   * Returns the maintenance status.
   *
   * @param lease the lease that the caller works under. The call keeps it alive, even if it was granted
   *   before this master restarted.
   */
  status(lease?: bigint): MaintenanceStatus
  /**
   * Applies a lease effect. Effects arrive in feed order, and are ignored until the master has joined its
   * feed.
   */
  apply(effect: LeaseEffect): void
}

export interface MaintenanceFeed {
  /** Appends a record. Resolves with true once it is on the feed, or with false if too many are queued. */
  readonly append: (body: RecordBody) => Promise<boolean>
  readonly leases: LeaseView
}

const NOT_READY: MaintenanceDecision = {
  kind: 'rejected',
  why: 'this master has not read the feed to its end yet: try again',
}
const QUEUE_FULL: MaintenanceDecision = {
  kind: 'rejected',
  why: 'too many requests are queued for the feed: try again',
}
const LEASE_BYTES = 8
const CONFIRM_TIMEOUT_MS = masterLimits.maintenanceKeepAliveMs.value

/**
 * Creates the master's lease manager.
 *
 * @param getFeed returns undefined while there is no connection to the feed
 */
export function createMaintenance(session: Session, getFeed: () => MaintenanceFeed | undefined): Maintenance {
  const { options, deps } = session
  const { log, metrics, clock, random } = deps
  const pendingDecisions = new Map<bigint, (decision: MaintenanceDecision) => void>()
  const alone = new Set<bigint>()
  const alarms = new Map<bigint, Timer>()
  const overdue = new Set<bigint>()
  const updateOverdueCondition = (): void => session.conditions.set('maintenance/overdue', overdue.size > 0)
  let held: bigint | undefined
  let confirmedAtMs: number | undefined
  let confirmTimer: Timer | undefined

  /**
   * Holds a lease until it ends or is not confirmed in time. The operator's tool must confirm a new lease
   * once, because the response that granted it may be lost. After a master restart it must confirm the lease
   * periodically. Without a confirmation, the lease ends as soon as the client serves.
   */
  const hold = (lease: bigint, until: 'confirmed' | 'ended'): void => {
    held = lease
    confirmedAtMs = undefined
    const sinceMs = clock.nowMs()
    const check = (): void => {
      if (held !== lease || (until === 'confirmed' && confirmedAtMs !== undefined)) return
      const leftMs = (confirmedAtMs ?? sinceMs) + CONFIRM_TIMEOUT_MS - clock.nowMs()
      if (leftMs > 0) confirmTimer = clock.after(leftMs, check)
      else serveAgain()
    }
    check()
  }
  const resume = (lease: bigint): void => {
    session.maintaining = true
    session.heartbeatNow()
    hold(lease, 'ended')
  }

  const serveAgain = (): void => {
    session.maintaining = false
    held = undefined
    confirmTimer?.cancel()
    // The client may have stalled, so it must respond before heartbeats report `serving`.
    delete session.processedHead
    setPhase(session, 'syncing')
    session.heartbeatNow()
    session.headChanged.notify()
  }
  const requestLease = async (
    lease: bigint,
    { reason, others, alarmAfterMs, override }: MaintenanceRequest & { readonly others: number },
    feed: MaintenanceFeed,
  ) => {
    const { promise, resolve } = Promise.withResolvers<MaintenanceDecision>()
    pendingDecisions.set(lease, resolve)
    const client = options.clientId
    const body = { kind: 'maintenanceLease', lease, client, reason, others, alarmAfterMs, override } as const
    if (await feed.append(body)) return promise
    pendingDecisions.delete(lease)
    return QUEUE_FULL
  }
  const settle = (decision: MaintenanceDecision): MaintenanceDecision => {
    if (decision.kind === 'granted') hold(decision.lease, 'confirmed')
    else {
      session.maintaining = false
      session.heartbeatNow()
    }
    return decision
  }

  return {
    whyNotReady: () => whyNotReady(session),
    async begin(request, signal) {
      const feed = getFeed()
      if (feed === undefined) return NOT_READY
      if (session.maintaining) return { kind: 'rejected', why: 'this master is under maintenance already' }
      // A leader loses its rank by requesting a lease, so do not request one that would be denied.
      const others = request.others ?? feed.leases.requiredClients()
      const why = request.override ? undefined : feed.leases.whyNot(options.clientId, others)
      if (why !== undefined) return { kind: 'rejected', why }
      session.maintaining = true
      session.heartbeatNow()
      const requesting = requestLease(
        bigintFrom(random.bytes(LEASE_BYTES)),
        { ...request, others },
        feed,
      ).then(settle)
      const decision = await Promise.race([requesting, aborted(signal).then(() => undefined)])
      if (decision !== undefined) return decision
      void requesting.then(({ kind }) => {
        if (kind === 'granted') serveAgain()
      })
      return { kind: 'rejected', why: 'the caller stopped waiting' }
    },
    end(lease = held) {
      if (held === undefined || lease !== held) return false
      serveAgain()
      return true
    },
    async release(lease) {
      const feed = getFeed()
      if (feed?.leases.open().some(({ id }) => id === lease) !== true) return false
      return feed.append({ kind: 'maintenanceRelease', lease })
    },
    status(lease) {
      if (lease === held) confirmedAtMs = clock.nowMs()
      const feed = getFeed()
      return {
        master: options.id,
        ready: feed !== undefined,
        source: session.source ?? null,
        open: (feed?.leases.open() ?? []).map(({ id, holder, client, reason }) => ({
          ...{ lease: formatLeaseId(id), holder, client, reason },
          tooFewClients: alone.has(id),
        })),
        masters: (feed?.leases.statuses() ?? []).map(({ master, client, why }) => ({
          master,
          client,
          reason: why ?? null,
        })),
        clientCare: session.clientCare.all(),
        conditions: session.conditions.all(),
      }
    },
    apply(effect) {
      if (getFeed() === undefined) return // from before this master started
      switch (effect.kind) {
        case 'granted': {
          const { id, holder, client, reason, alarmAfterMs } = effect.lease
          log.info('maintenance started', { lease: formatLeaseId(id), holder, client, reason })
          const alarm = (): void => {
            log.error('maintenance is taking longer than announced', {
              lease: formatLeaseId(id),
              holder,
              reason,
            })
            metrics.maintenanceAlarms.add(1, { reason: 'overdue' })
            overdue.add(id)
            updateOverdueCondition()
          }
          alarms.set(id, clock.after(alarmAfterMs, alarm))
          if (holder === options.id && !pendingDecisions.has(id)) resume(id)
          pendingDecisions.get(id)?.({ kind: 'granted', lease: id })
          pendingDecisions.delete(id)
          break
        }
        case 'rejected':
          log.info('maintenance request denied', { holder: effect.holder, reason: effect.why })
          pendingDecisions.get(effect.id)?.({ kind: 'rejected', why: effect.why })
          pendingDecisions.delete(effect.id)
          break
        case 'ended': {
          const { id, holder } = effect.lease
          log.info('maintenance ended', { lease: formatLeaseId(id), holder, by: effect.by })
          alarms.get(id)?.cancel()
          alarms.delete(id)
          alone.delete(id)
          overdue.delete(id)
          updateOverdueCondition()
          if (held === id) serveAgain() // released by an operator
          break
        }
        case 'tooFewClients': {
          const { id, holder, others } = effect.lease
          alone.add(id)
          log.error('too few execution clients are serving while one is under maintenance', {
            ...{ lease: formatLeaseId(id), holder, serving: effect.serving, wanted: others },
          })
          metrics.maintenanceAlarms.add(1, { reason: 'too_few_clients' })
          break
        }
      }
      metrics.maintenanceLeases.set(getFeed()?.leases.open().length ?? 0)
    },
  }
}
