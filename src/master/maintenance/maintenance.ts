/**
 * A master's side of maintenance leases. It asks on the feed whether its client may stall, and reads the decision there. It serves again only
 * after its client has answered. From the request on, its beats say `maintaining`, so that no earlier beat ends a new lease. It also tells the
 * operator about the leases of all masters: which clients stall, whether enough others serve, and which leases are open for too long.
 */
import type { Source } from '#chain/block/frame.ts'
import { bigintFrom } from '#lib/bytes.ts'
import type { Timer } from '#io/clock.ts'
import type { LeaseEffect } from '#feed/fork-choice/leases.ts'
import { leaseText, type RecordBody } from '#feed/records/records.ts'
import type { Aid } from '#master/session/aids.ts'
import { aborted } from '#lib/abort.ts'
import { whyNotReady } from '#master/session/watch-standing.ts'
import { masterLimits } from '#master/limits.ts'
import type { LeaseBook } from '#master/feed/read-back.ts'
import { type Session, setPhase } from '#master/session/session.ts'

export interface MaintenanceWish {
  readonly reason: string
  /** Other clients that must serve at the head meanwhile. By default as many as the head needs. */
  readonly others?: number | undefined
  readonly alarmAfterMs: number
  readonly override: boolean
}

export type MaintenanceAnswer =
  | { readonly kind: 'granted'; readonly lease: bigint }
  | { readonly kind: 'refused'; readonly why: string }

export interface MaintenanceStatus {
  readonly master: string
  /** False while the feed has not been read to its end: nothing is known then. */
  readonly ready: boolean
  /** The source of the state on which blocks are executed; null until it is chosen. */
  readonly source: Source | null
  /** Leases of all masters. */
  readonly open: readonly {
    readonly lease: string
    readonly holder: string
    readonly client: string
    readonly reason: string
    /** Fewer other clients serve than the lease required. */
    readonly alone: boolean
  }[]
  readonly masters: readonly {
    readonly master: string
    readonly client: string
    readonly why: string | null
  }[]
  /** This master only: the help that it is configured to give its client, and the state of each. */
  readonly aids: readonly Aid[]
  /** The conditions of this master only (telemetry/condition-table.ts). */
  readonly conditions: readonly string[]
}

export interface Maintenance {
  /** Why the client of this master should not be asked; undefined if it may. */
  whyNotReady(): string | undefined
  /** Resolves when the feed has said whether the client may stall, or the signal is aborted; then a lease granted later is given back. */
  begin(wish: MaintenanceWish, signal: AbortSignal): Promise<MaintenanceAnswer>
  /**
   * The work is done: the lease ends when the client has been seen at work again. False if there is none.
   * @param lease only this one ends. It may have ended already, and another caller may hold a new one.
   */
  end(lease?: bigint): boolean
  /** Ends the lease of any master, for an operator. False if it is not open. */
  release(lease: bigint): Promise<boolean>
  /**
   * @param lease the lease that the caller works under. The call keeps it alive, even if it was granted
   * before this master restarted.
   */
  status(lease?: bigint): MaintenanceStatus
  /** Takes the feed's lease effects in feed order, from the time the connection is open. */
  take(effect: LeaseEffect): void
}

export interface MaintenanceLines {
  /** Resolves when the record is on the feed, or with false if too many wait. */
  readonly say: (body: RecordBody) => Promise<boolean>
  readonly book: LeaseBook
}

const NOT_YET: MaintenanceAnswer = {
  kind: 'refused',
  why: 'this master has not read the feed to its end yet: try again',
}
const CROWDED: MaintenanceAnswer = { kind: 'refused', why: 'too much waits for the feed: try again' }
const LEASE_BYTES = 8
const UNHEARD_MS = masterLimits.maintenanceKeepAliveMs.value

/** @param lines undefined while there is no connection to the feed */
export function createMaintenance(session: Session, lines: () => MaintenanceLines | undefined): Maintenance {
  const { options, parts } = session
  const { log, metrics, clock, random } = parts
  const judged = new Map<bigint, (answer: MaintenanceAnswer) => void>()
  const alone = new Set<bigint>()
  const alarms = new Map<bigint, Timer>()
  const tooLong = new Set<bigint>()
  const tellLong = (): void => session.conditions.set('maintenance/long', tooLong.size > 0)
  let held: bigint | undefined
  let heardMs: number | undefined
  let unheard: Timer | undefined

  /**
   * The operator's tool must confirm a lease once, because the answer that granted it may be lost. After a restart of the master it must
   * confirm the lease again and again. Without a confirmation, the lease ends when the client serves.
   */
  const hold = (lease: bigint, until: 'heard' | 'ended'): void => {
    held = lease
    heardMs = undefined
    const sinceMs = clock.nowMs()
    const look = (): void => {
      if (held !== lease || (until === 'heard' && heardMs !== undefined)) return
      const leftMs = (heardMs ?? sinceMs) + UNHEARD_MS - clock.nowMs()
      if (leftMs > 0) unheard = clock.after(leftMs, look)
      else serveAgain()
    }
    look()
  }
  const resume = (lease: bigint): void => {
    session.maintaining = true
    session.beatNow()
    hold(lease, 'ended')
  }

  const serveAgain = (): void => {
    session.maintaining = false
    held = undefined
    unheard?.cancel()
    // The client may have stalled, so it must answer before the beats say that it serves.
    delete session.settledHead
    setPhase(session, 'syncing')
    session.beatNow()
    session.news.ring()
  }
  const ask = async (
    lease: bigint,
    { reason, others, alarmAfterMs, override }: MaintenanceWish & { readonly others: number },
    to: MaintenanceLines,
  ) => {
    const { promise, resolve } = Promise.withResolvers<MaintenanceAnswer>()
    judged.set(lease, resolve)
    const client = options.clientId
    const body = { kind: 'maintenanceLease', lease, client, reason, others, alarmAfterMs, override } as const
    if (await to.say(body)) return promise
    judged.delete(lease)
    return CROWDED
  }
  const settle = (answer: MaintenanceAnswer): MaintenanceAnswer => {
    if (answer.kind === 'granted') hold(answer.lease, 'heard')
    else {
      session.maintaining = false
      session.beatNow()
    }
    return answer
  }

  return {
    whyNotReady: () => whyNotReady(session),
    async begin(wish, signal) {
      const to = lines()
      if (to === undefined) return NOT_YET
      if (session.maintaining) return { kind: 'refused', why: 'this master is under maintenance already' }
      // A leader that asks loses its rank, so it does not ask for a lease that would be refused.
      const others = wish.others ?? to.book.needed()
      const why = wish.override ? undefined : to.book.whyNot(options.clientId, others)
      if (why !== undefined) return { kind: 'refused', why }
      session.maintaining = true
      session.beatNow()
      const asking = ask(bigintFrom(random.bytes(LEASE_BYTES)), { ...wish, others }, to).then(settle)
      const answer = await Promise.race([asking, aborted(signal).then(() => undefined)])
      if (answer !== undefined) return answer
      void asking.then(({ kind }) => {
        if (kind === 'granted') serveAgain()
      })
      return { kind: 'refused', why: 'its caller has stopped waiting' }
    },
    end(lease = held) {
      if (held === undefined || lease !== held) return false
      serveAgain()
      return true
    },
    async release(lease) {
      const to = lines()
      if (to?.book.open().some(({ id }) => id === lease) !== true) return false
      return to.say({ kind: 'maintenanceRelease', lease })
    },
    status(lease) {
      if (lease === held) heardMs = clock.nowMs()
      const to = lines()
      return {
        master: options.id,
        ready: to !== undefined,
        source: session.source ?? null,
        open: (to?.book.open() ?? []).map(({ id, holder, client, reason }) => ({
          ...{ lease: leaseText(id), holder, client, reason },
          alone: alone.has(id),
        })),
        masters: (to?.book.standing() ?? []).map(({ master, client, why }) => ({
          master,
          client,
          why: why ?? null,
        })),
        aids: session.aids.all(),
        conditions: session.conditions.all(),
      }
    },
    take(effect) {
      if (lines() === undefined) return // from before this master started
      switch (effect.kind) {
        case 'granted': {
          const { id, holder, client, reason, alarmAfterMs } = effect.lease
          log.info('maintenance begins', { lease: leaseText(id), holder, client, reason })
          const alarm = (): void => {
            log.error('maintenance goes on for longer than was said', {
              lease: leaseText(id),
              holder,
              reason,
            })
            metrics.maintenanceAlarms.add(1, { reason: 'overdue' })
            tooLong.add(id)
            tellLong()
          }
          alarms.set(id, clock.after(alarmAfterMs, alarm))
          if (holder === options.id && !judged.has(id)) resume(id)
          judged.get(id)?.({ kind: 'granted', lease: id })
          judged.delete(id)
          break
        }
        case 'refused':
          log.info('maintenance is refused', { holder: effect.holder, why: effect.why })
          judged.get(effect.id)?.({ kind: 'refused', why: effect.why })
          judged.delete(effect.id)
          break
        case 'ended': {
          const { id, holder } = effect.lease
          log.info('maintenance ends', { lease: leaseText(id), holder, by: effect.by })
          alarms.get(id)?.cancel()
          alarms.delete(id)
          alone.delete(id)
          tooLong.delete(id)
          tellLong()
          if (held === id) serveAgain() // an operator has said so
          break
        }
        case 'alone': {
          const { id, holder, others } = effect.lease
          alone.add(id)
          log.error('too few clients serve while one is under maintenance', {
            ...{ lease: leaseText(id), holder, serving: effect.serving, wanted: others },
          })
          metrics.maintenanceAlarms.add(1, { reason: 'too_few_clients' })
          break
        }
      }
      metrics.maintenanceLeases.set(lines()?.book.open().length ?? 0)
    },
  }
}
