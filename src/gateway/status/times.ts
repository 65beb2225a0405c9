/**
 * Timestamps for `/status`: when the gateway started serving each head, and when each member entered its
 * current state.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { Clock } from '#io/clock.ts'

/**
 * Enough for a reader that polls once per second to see every head of a chain with one-second blocks, and of
 * most faster chains.
 */
const HEADS_KEPT = 16
/** Members send ten statuses per second. This timeout is for display only: routing reacts much sooner. */
const SILENT_MS = 1_000

export interface ServedHead {
  readonly number: number
  readonly hash: string
  /** Time since this gateway started serving this head. */
  readonly ageMs: number
}

export interface Times {
  /** Returns the gateway's uptime in whole seconds. */
  upSeconds(): number
  /** Records that the gateway now serves a new head. */
  headMoved(head: BlockRef): void
  /** Returns the recently served heads, newest first. */
  heads(): readonly ServedHead[]
  /**
   * Records a member's state. Call it for every status.
   *
   * @param address the member's address in the directory
   */
  memberIs(address: string, state: string): void
  /** Records that the link to a member was lost. */
  memberLeft(address: string): void
  /**
   * Returns false if a member is disconnected, or connected but silent because it is paused or its machine is
   * down.
   */
  isHeard(address: string): boolean
  /**
   * Returns the whole seconds for which a member has been in its state, or silent; null if it has never
   * connected.
   */
  stateSeconds(address: string): number | null
}

export function createTimes(clock: Clock): Times {
  const startedMs = clock.nowMs()
  const heads: { readonly head: BlockRef; readonly atMs: number }[] = []
  const members = new Map<
    string,
    { readonly state: string; readonly sinceMs: number; heardMs: number; isLinked: boolean }
  >()
  const isHeard = (address: string): boolean => {
    const member = members.get(address)
    return member?.isLinked === true && clock.nowMs() - member.heardMs < SILENT_MS
  }
  return {
    upSeconds: () => Math.floor((clock.nowMs() - startedMs) / 1_000),
    headMoved(head) {
      heads.unshift({ head, atMs: clock.nowMs() })
      heads.length = Math.min(heads.length, HEADS_KEPT)
    },
    heads: () => heads.map(({ head, atMs }) => ({ ...head, ageMs: clock.nowMs() - atMs })),
    memberIs(address, state) {
      const known = members.get(address)
      const nowMs = clock.nowMs()
      if (known?.state === state && isHeard(address)) known.heardMs = nowMs
      else members.set(address, { state, sinceMs: nowMs, heardMs: nowMs, isLinked: true })
    },
    memberLeft(address) {
      const member = members.get(address)
      if (member !== undefined) member.isLinked = false
    },
    isHeard,
    stateSeconds(address) {
      const known = members.get(address)
      if (known === undefined) return null
      return Math.floor((clock.nowMs() - (isHeard(address) ? known.sinceMs : known.heardMs)) / 1_000)
    },
  }
}
