/**
 * Timestamps for `/status`: when the gateway started serving each head, and when each member entered its
 * current state.
 */
import { LRUCache } from 'lru-cache'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Clock } from '#base/io/clock.ts'

/**
 * The number of recent heads in a status. It lets a reader that polls once per second see every head of a
 * chain with one-second blocks, and of most faster chains.
 */
const HEADS_KEPT = 16
/**
 * The time without a status after which a member is shown as unresponsive. Members send at least two per
 * second. This timeout is for display only: routing reacts sooner.
 */
const SILENT_MS = 1_000
/** The states in which a member serves: `ready` for a replica, and `connected` for a master's node. */
const SERVING: readonly unknown[] = ['ready', 'connected']
/**
 * The number of members that are remembered; the least recently used is forgotten. A limit is needed because
 * a member may get a new address at each start.
 */
export const MEMBERS_MAX = 2_048

export interface ServedHead {
  readonly number: number
  readonly hash: string
  /** Time since this gateway started serving this head. */
  readonly ageMs: number
}

/** The time since each replica, by id, applied a block. */
export interface AppliedBlock {
  readonly hash: string
  readonly agesMs: Readonly<Record<string, number>>
}

export interface StatusTimestamps {
  /** Returns the gateway's uptime in whole seconds. */
  upSeconds(): number
  /** Records that the gateway now serves a new head. */
  headMoved(head: BlockRef): void
  /** Returns the recently served heads, newest first. */
  heads(): readonly ServedHead[]
  /** Records a replica's head, which it applied `ageMs` ago. */
  recordApplied(id: string, hash: string, ageMs: number): void
  /** Returns the blocks that replicas applied last, oldest first. */
  applied(): readonly AppliedBlock[]
  /**
   * Records a member's state. Call it for every status.
   *
   * @param address the member's address in the directory
   */
  recordMemberState(address: string, state: string): void
  /** Records that the link to a member was lost. */
  memberLeft(address: string): void
  /**
   * Returns false if a member is disconnected, or connected but silent because it is paused or its machine is
   * down.
   */
  isResponsive(address: string): boolean
  /**
   * Returns the whole seconds for which a member has been in its state, or silent; null if it has never
   * connected.
   */
  stateSeconds(address: string): number | null
  /**
   * Returns true if missing data may only be unreachable for now. That is so if none of these members is
   * serving, or if one of them, or its node, has stopped serving within the last `withinMs`.
   */
  hasOutage(addresses: readonly string[], withinMs: number): boolean
}

export function createStatusTimestamps(clock: Clock): StatusTimestamps {
  const startedMs = clock.nowMs()
  const heads: { readonly head: BlockRef; readonly atMs: number }[] = []
  const members = new LRUCache<
    string,
    { readonly state: string; readonly sinceMs: number; lastSeenMs: number; isLinked: boolean }
  >({ max: MEMBERS_MAX })
  /** When each replica applied a block, by block hash and then by replica id. */
  const applied = new LRUCache<string, Map<string, number>>({ max: HEADS_KEPT })

  const isResponsive = (address: string): boolean => {
    const member = members.get(address)
    return member?.isLinked === true && clock.nowMs() - member.lastSeenMs < SILENT_MS
  }

  /** Returns for how long a member has been in its state, or silent. An unknown member counts from the start. */
  const stateMs = (address: string): number => {
    const known = members.get(address)
    const sinceMs = isResponsive(address) ? known?.sinceMs : known?.lastSeenMs
    return clock.nowMs() - (sinceMs ?? startedMs)
  }

  return {
    upSeconds: () => Math.floor((clock.nowMs() - startedMs) / 1_000),
    headMoved(head) {
      if (heads[0]?.head.hash === head.hash) return // only the safe or the finalized block has moved
      heads.unshift({ head, atMs: clock.nowMs() })
      heads.length = Math.min(heads.length, HEADS_KEPT)
    },
    heads: () => heads.map(({ head, atMs }) => ({ ...head, ageMs: clock.nowMs() - atMs })),
    recordApplied(id, hash, ageMs) {
      const times = applied.peek(hash) ?? new Map<string, number>()
      if (times.size === 0) applied.set(hash, times)
      if (!times.has(id) && times.size < MEMBERS_MAX) times.set(id, clock.nowMs() - ageMs)
    },
    applied: () =>
      [...applied.entries()].reverse().map(([hash, times]) => ({
        hash,
        agesMs: Object.fromEntries([...times].map(([id, atMs]) => [id, Math.round(clock.nowMs() - atMs)])),
      })),
    recordMemberState(address, state) {
      const known = members.get(address)
      const nowMs = clock.nowMs()
      if (known?.state === state && isResponsive(address)) known.lastSeenMs = nowMs
      else members.set(address, { state, sinceMs: nowMs, lastSeenMs: nowMs, isLinked: true })
    },
    memberLeft(address) {
      const member = members.get(address)
      if (member !== undefined) member.isLinked = false
    },
    isResponsive,
    stateSeconds: (address) => (members.has(address) ? Math.floor(stateMs(address) / 1_000) : null),
    hasOutage(addresses, withinMs) {
      const unavailable = addresses.filter(
        (one) => !isResponsive(one) || !SERVING.includes(members.get(one)?.state),
      )
      return unavailable.length === addresses.length || unavailable.some((one) => stateMs(one) <= withinMs)
    },
  }
}
