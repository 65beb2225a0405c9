/**
 * The times on /status: when the gateway began to serve each head, and when each member entered its state.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { Clock } from '#io/clock.ts'

/**
 * Enough that a reader who polls once a second sees every head of a one-second chain, and of most faster
 * ones.
 */
const HEADS_KEPT = 16
/** A member sends its status ten times a second. This limit is for display: routing reacts much sooner. */
const SILENT_MS = 1_000

export interface ServedHead {
  readonly number: number
  readonly hash: string
  /** Since this gateway began to serve it. */
  readonly ageMs: number
}

export interface Times {
  /** Whole seconds since the gateway began. */
  upSeconds(): number
  /** The gateway serves another head from now on. */
  headMoved(head: BlockRef): void
  /** Newest first. */
  heads(): readonly ServedHead[]
  /** To be called with each status. @param address of the member, as in the directory */
  memberIs(address: string, state: string): void
  /** The member's link is lost. */
  memberLeft(address: string): void
  /** False for a member that is linked and says nothing: it is paused, or its machine is gone. */
  isHeard(address: string): boolean
  /** Whole seconds that the member has been in its state, or silent; null if it was never linked. */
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
