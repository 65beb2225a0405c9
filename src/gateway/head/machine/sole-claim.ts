/**
 * Tells a head that one faulty replica has reported too high from a head that the feed has lost. A replica that has read
 * lost records reports that before it reads on. So if it reads on although it has been outvoted, or has itself gone back,
 * the feed has lost nothing, and the served head may move down as after a reorg.
 */
import type { DecidedHead, Rollbacks } from '#ethereum/chain/block/decided-head.ts'
import { isTrusted } from './claims.ts'
import type { Streams } from './streams.ts'

/** A served head that is higher than any other member's. */
export interface SoleClaim {
  readonly head: DecidedHead
  readonly group: string
  /** The replica's entry in `Claims`, which is dropped when it disconnects or finds that the feed has lost records. */
  readonly entry: unknown
  /** How far the replica had read when it was first contradicted. */
  readonly contradictedAt?: number | undefined
  readonly isOverruled?: boolean
}

/** Returns the claim to keep track of, given the head that the replicas have now. */
export function trackSoleClaim(
  view: Streams,
  before: SoleClaim | undefined,
  { head, isNew }: { readonly head: DecidedHead; readonly isNew: boolean },
): SoleClaim | undefined {
  if (before === undefined && !isNew) return undefined
  const isLower = before !== undefined && head.head.number < before.head.head.number
  if (isLower && before.isOverruled) return head.position < before.head.position ? undefined : before
  const streams = [...view.streams.values()]
  const asHigh = streams.filter((one) => one.head.head.number >= (isLower ? before.head : head).head.number)
  const group = (isLower ? before : (asHigh[0] ?? before))?.group
  if (group === undefined || asHigh.some((one) => one.group !== group)) return undefined
  const entry = view.claims.groups.get(group)
  if (entry === undefined) return undefined
  if (!isLower) return asHigh.length > 0 ? { head, group, entry } : before
  if (entry !== before.entry) return undefined
  if (asHigh.length > 0 && isTrusted(view.claims, group)) return before
  const applied = Math.max(...streams.flatMap((one) => (one.group === group ? one.applied : [])))
  const { contradictedAt = applied } = before
  return { ...before, contradictedAt, isOverruled: applied > contradictedAt }
}

/** Adds an overruled claim to the feed's rollbacks. */
export function withOverruled(
  rollbacks: Rollbacks | undefined,
  claim: SoleClaim | undefined,
): Rollbacks | undefined {
  if (rollbacks === undefined || !claim?.isOverruled) return rollbacks
  const { position, head, safe } = claim.head
  return {
    head: Math.max(rollbacks.head, position + 1),
    safe: Math.max(rollbacks.safe, position + 1),
    headFrom: Math.max(rollbacks.headFrom, head.number),
    safeFrom: Math.max(rollbacks.safeFrom, safe.number),
  }
}
