/**
 * Chooses among masters by their own statuses. A master is asked while its link is alive and its execution client is
 * there: connected, answering and under no maintenance. Reads of `pending` stay with one client as long as it is
 * there: a client that was away lacks transactions in its pool, and would give out a nonce twice.
 */
import type { Link, Status } from '#link/client.ts'
import type { Clock } from '#io/clock.ts'
import type { MasterStatus } from '#link/codec/master-status.ts'
import { FORWARD_HEDGE_MS, gatewayLimits } from '#gateway/limits.ts'
import type { Links } from '#gateway/routing/links.ts'

const SILENT_MS = gatewayLimits.statusTimeoutMs.value
const WAIT_MS = gatewayLimits.headWaitMaxMs.value
/** Pause between two checks for a master that can be asked. */
const LOOK_MS = 20

export interface Masters {
  /** The number of masters in the directory, linked or not. */
  count(): number
  /** Masters that are not silent, with any state of their clients. */
  alive(): readonly Link[]
  /**
   * Masters whose client is there, and at or above the served head. The one that answers reads of `pending` is first. The list is empty for a
   * moment after each block, until that client has it.
   */
  atHead(): readonly Link[]
  /** All masters whose client is there, those at the head first. */
  ordered(): readonly Link[]
  /**
   * Waits until `choose` returns a master, for at most half a second. The choice is empty after a start, or
   * right after a new head.
   */
  wait(choose: () => readonly Link[], untilMs: number, signal?: AbortSignal): Promise<readonly Link[]>
}

export function createMasters(parts: {
  readonly links: Pick<Links, 'all' | 'members'>
  /** Number of the served head. */
  readonly served: () => number
  readonly clock: Clock
}): Masters {
  const { links, served, clock } = parts
  const alive = (): Link[] =>
    links.all('master').filter((link) => {
      const heard = link.heard()
      return heard !== undefined && clock.nowMs() - heard.atMs <= SILENT_MS
    })
  const able = (): Link[] =>
    alive().filter((link) => {
      const status = statusOf(link)
      return status?.phase === 'ready' && status.client.state === 'there'
    })
  const isAtHead = (link: Link): boolean => (statusOf(link)?.client.number ?? -1) >= served()
  /** The master whose client answers reads of `pending`, and since when it lags. */
  let first: string | undefined
  let lagsSinceMs: number | undefined
  const isFirst = (link: Link): boolean => link.address === first

  const atHead = (): readonly Link[] => {
    const there = able()
    const found = there.filter(isAtHead)
    if (found.some(isFirst)) lagsSinceMs = undefined
    else if (there.some(isFirst) && clock.nowMs() - (lagsSinceMs ??= clock.nowMs()) < FORWARD_HEDGE_MS)
      return []
    else if (found.length > 0) {
      first = found[0]?.address
      lagsSinceMs = undefined
    }
    return found.toSorted((a, b) => Number(isFirst(b)) - Number(isFirst(a)))
  }
  return {
    count: () => links.members('master').length,
    alive,
    atHead,
    ordered: () => able().toSorted((a, b) => Number(isAtHead(b)) - Number(isAtHead(a))),
    async wait(choose, untilMs, signal) {
      const giveUpMs = Math.min(untilMs, clock.nowMs() + WAIT_MS)
      for (;;) {
        const chosen = choose()
        const isOver = clock.nowMs() >= giveUpMs || signal?.aborted === true
        if (chosen.length > 0 || isOver || links.members('master').length === 0) return chosen
        await clock.sleep(LOOK_MS)
      }
    },
  }
}

function statusOf(link: Link): MasterStatus | undefined {
  return masterStatus(link.heard()?.status)
}

export function masterStatus(status: Status | undefined): MasterStatus | undefined {
  return status?.kind === 'masterStatus' ? status : undefined
}
