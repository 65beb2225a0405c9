/**
 * Selects the masters to forward calls to, based on their statuses. A master is eligible while its link is
 * alive and its execution client is available: connected, responsive and not under maintenance. Reads of
 * `pending` stick to one execution client while it is available, because a client that was down lacks
 * transactions in its pool and would return the same nonce twice.
 */
import { Semaphore } from '#lib/semaphore.ts'
import type { Link, Status } from '#link/client.ts'
import type { Clock } from '#io/clock.ts'
import type { MasterStatus } from '#link/codec/master-status.ts'
import { CLIENT_QUEUE_WAIT_MS, gatewayLimits } from '#gateway/limits.ts'
import type { Links } from '#gateway/routing/links.ts'
import { isResponsive } from '#gateway/routing/wait-policy.ts'
import { nearestFirst } from '#net/distance.ts'
import type { SharedChoice } from '#gateway/shared-choice.ts'
import type { CallLimits } from './endpoint.ts'

const WAIT_MS = gatewayLimits.headWaitMaxMs.value
const OUTAGE_WAIT_MS = gatewayLimits.outageWaitMaxMs.value
/** Polling interval while waiting for an eligible master. */
const POLL_INTERVAL_MS = 20
/** Polling interval while waiting for a stalled master, which sends its status this often. */
export const STALL_POLL_MS = 100
/** The usual bound on an execution client's time for a light call. */
const LIGHT_CALL_MS = 50
const SLOW_AFTER_MS_MAX = 1_000

export interface MasterSelector {
  /** Returns the number of masters in the directory, connected or not. */
  count(): number
  /** Returns the masters that sent a status recently, whatever the state of their execution clients. */
  alive(): readonly Link[]
  /**
   * Returns the masters whose execution client is available and at or above the served head. The one that
   * serves reads of `pending` is first. The list is briefly empty after each block, until that client has the
   * block.
   */
  atHead(): readonly Link[]
  /** Returns all masters whose execution client is available: those at the head first, and then the nearest. */
  ordered(): readonly Link[]
  /**
   * Waits about half a second at most until `choose` returns a master. The selection is empty after startup, and
   * right after a new head. Once all clients have been behind for that long, as after a reorg to a shorter branch,
   * it no longer waits. Nor does it in an outage of all masters that has outlasted a restart.
   */
  wait(choose: () => readonly Link[], untilMs: number, signal?: AbortSignal): Promise<readonly Link[]>
  /** Returns the masters that are still connected, but whose status or whose execution client is overdue. */
  stalled(): readonly Link[]
  /**
   * Waits until `choose` returns a master, for as long as one is stalled, or the last one that was available, or
   * at the head, has only just ceased to be. Returns none at the deadline. In a long stall only some calls may wait,
   * because they would otherwise take the gateway's capacity from the reads that replicas serve.
   */
  waitForRecovery(choose: () => readonly Link[], limits: CallLimits): Promise<readonly Link[]>
  /**
   * Returns those of the masters that have just failed a call because they or their execution clients went down, as in
   * a restart. It waits briefly for their statuses, which follow the failure.
   */
  wentDown(failed: readonly Link[], limits: CallLimits): Promise<readonly Link[]>
  /** Call it for each status of a master. */
  onStatus(): void
}

export function createMasterSelector(deps: {
  readonly links: Pick<Links, 'all' | 'members'>
  /** Number of the served head. */
  readonly served: () => number
  readonly clock: Clock
  /** Set in a worker, so that all workers read `pending` from the same execution client. */
  readonly pendingMaster?: SharedChoice<string> | undefined
}): MasterSelector {
  const { links, served, clock } = deps
  const alive = (): Link[] => links.all('master').filter((link) => isResponsive(link, clock))
  const eligible = (): Link[] =>
    alive().filter((link) => {
      const status = statusOf(link)
      return status?.phase === 'ready' && status.client.state === 'connected'
    })
  const stalled = (): Link[] => {
    const available = eligible()
    return links.all('master').filter((link) => {
      const status = statusOf(link)
      const isUp = status?.phase === 'ready' && ['connected', 'silent'].includes(status.client.state)
      return isUp && !available.includes(link)
    })
  }
  const waiting = new Semaphore(gatewayLimits.stalledReadsMax.value, { fairShare: true })
  /** When a master was last eligible, and when an eligible one was last at the head. */
  let [availableMs, atHeadMs] = [clock.nowMs(), Number.NEGATIVE_INFINITY]
  /** How long statuses have shown all eligible masters behind the served head, and when the last one did. */
  let behind: { readonly forMs: number; readonly atMs: number } | undefined
  /** Whether a whole wait has passed without an eligible master. The clock alone would count a pause of this process. */
  let isOutageConfirmed = false
  const isRecent = (atMs: number): boolean => clock.nowMs() - atMs < OUTAGE_WAIT_MS
  const isAtHead = (link: Link): boolean => (statusOf(link)?.client.number ?? -1) >= served()
  const isExpected = (): boolean => {
    if (stalled().length > 0) return true
    const available = eligible()
    if (available.length === 0) return links.members('master').length > 0 && isRecent(availableMs)
    return !available.some(isAtHead) && isRecent(atHeadMs)
  }
  /** The master that serves reads of `pending`, and since when its execution client has been lagging. */
  const first = deps.pendingMaster ?? createOwnChoice()
  let lagsSinceMs: number | undefined
  const isFirst = (link: Link): boolean => link.address === first.get()

  const atHead = (): readonly Link[] => {
    const available = eligible()
    const found = available.filter(isAtHead)
    if (found.some(isFirst)) lagsSinceMs = undefined
    else if (
      available.some(isFirst) &&
      clock.nowMs() - (lagsSinceMs ??= clock.nowMs()) < slowAfterMs(available)
    )
      return []
    else if (found[0] !== undefined) {
      first.propose(found[0].address)
      lagsSinceMs = undefined
    }
    return found.toSorted((a, b) => Number(isFirst(b)) - Number(isFirst(a)))
  }
  return {
    count: () => links.members('master').length,
    alive,
    atHead,
    ordered: () =>
      nearestFirst(eligible(), ({ roundTrip }) => roundTrip).toSorted(
        (a, b) => Number(isAtHead(b)) - Number(isAtHead(a)),
      ),
    async wait(choose, untilMs, signal) {
      // Count the polls, so that a pause of this process does not use up the wait.
      // It must outlast the time for which `atHead` holds out for a lagging first master.
      const waitMs = Math.max(WAIT_MS, slowAfterMs(alive()) + STALL_POLL_MS)
      for (let polls = waitMs / POLL_INTERVAL_MS; ; polls--) {
        const chosen = choose()
        if (polls <= 0) isOutageConfirmed = eligible().length === 0
        const isLongOutage = isOutageConfirmed && !isRecent(availableMs)
        const hasWaited = polls <= 0 || isLongOutage || (behind?.forMs ?? 0) >= waitMs
        const isOver = hasWaited || clock.nowMs() >= untilMs || signal?.aborted === true
        if (chosen.length > 0 || isOver || links.members('master').length === 0) return chosen
        await clock.sleep(POLL_INTERVAL_MS)
      }
    },
    stalled,
    onStatus() {
      const available = eligible()
      const current = available.filter(isAtHead)
      const nowMs = clock.nowMs()
      if (available.length > 0) {
        availableMs = nowMs
        isOutageConfirmed = false
      }
      if (current.length > 0) atHeadMs = nowMs
      if (current.some(isFirst)) lagsSinceMs = undefined
      // A longer gap between two statuses may be a pause of this process.
      const forMs = behind ? behind.forMs + Math.min(nowMs - behind.atMs, STALL_POLL_MS) : 0
      behind = available.length > 0 && current.length === 0 ? { forMs, atMs: nowMs } : undefined
    },
    async wentDown(failed, { untilMs, caller }) {
      const down = (): Link[] => failed.filter((link) => !eligible().includes(link))
      if (down().length < failed.length && !caller.signal.aborted)
        await clock.sleep(Math.max(0, Math.min(2 * STALL_POLL_MS, untilMs - clock.nowMs())))
      return down()
    },
    async waitForRecovery(choose, { untilMs, caller }) {
      if (choose().length === 0 && !isExpected()) return []
      const deadline = { clock, untilMs: Math.min(untilMs, clock.nowMs() + CLIENT_QUEUE_WAIT_MS) }
      if ((await waiting.acquire({ caller: caller.client, signal: caller.signal, deadline })) !== 'acquired')
        return []
      try {
        // The first pause lets the status of a master that has just rejected the call arrive.
        while (clock.nowMs() < untilMs && !caller.signal.aborted) {
          await clock.sleep(Math.min(STALL_POLL_MS, untilMs - clock.nowMs()))
          const chosen = choose()
          if (chosen.length > 0 || !isExpected()) return chosen
        }
        return []
      } finally {
        waiting.release(caller.client)
      }
    },
  }
}

/**
 * Returns the time after which a light call to these masters counts as slow, so that the caller no longer waits
 * for them alone. It allows for one retransmission, and is 250 ms on a LAN.
 */
export function slowAfterMs(masters: readonly Link[]): number {
  const timeoutMs = Math.max(0, ...masters.map(({ roundTrip }) => roundTrip.timeoutMs()))
  return Math.min(LIGHT_CALL_MS + timeoutMs, SLOW_AFTER_MS_MAX)
}

function createOwnChoice(): SharedChoice<string> {
  let chosen: string | undefined
  return { get: () => chosen, propose: (value) => void (chosen = value) }
}

function statusOf(link: Link): MasterStatus | undefined {
  return masterStatus(link.lastStatus()?.status)
}

export function masterStatus(status: Status | undefined): MasterStatus | undefined {
  return status?.kind === 'masterStatus' ? status : undefined
}
