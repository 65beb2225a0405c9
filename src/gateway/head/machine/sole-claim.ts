/**
 * Distinguishes two reasons why the replicas' head can drop below the served one: a single faulty replica has
 * reported too high a head, or the feed has lost the records that decided it.
 *
 * A replica that has read lost records reports that before it applies any more. Suppose that only one replica
 * has reported (*claimed*) the head, and that the other replicas have outvoted it or it has itself gone back.
 * If it then applies more records, the feed has lost nothing. Its claim is *overruled*, and the served head
 * may move down as after a reorg.
 */
import type { DecidedHead, Rollbacks } from '#ethereum/chain/block/decided-head.ts'
import { isTrusted } from './claims.ts'
import type { Stream, Streams } from './streams.ts'

/** A served head that only one replica has reached. */
export interface SoleClaim {
  readonly head: DecidedHead
  /** The replica that has claimed it. Each of its RPC threads sends statuses as a *stream* of this group. */
  readonly group: string
  /**
   * The replica's entry in the table of votes (`Claims`), which is compared by identity. It is replaced when
   * the replica disconnects, or finds that the feed has lost records.
   */
  readonly entry: unknown
  /** How far the replica had read when it was first contradicted. */
  readonly contradictedAt?: number | undefined
  readonly isOverruled?: boolean
}

/**
 * Returns the sole claim to keep track of, or undefined if there is none. A claim begins when a new head is
 * served that only one member has reached, and ends when a second one reaches it.
 *
 * @param before the claim that was tracked so far
 * @param head the head that the replicas have now, and `isNew` whether this step has chosen it
 */
export function trackSoleClaim(
  view: Streams,
  before: SoleClaim | undefined,
  { head, isNew }: { readonly head: DecidedHead; readonly isNew: boolean },
): SoleClaim | undefined {
  if (before === undefined && !isNew) return undefined
  if (before !== undefined && head.head.number < before.head.head.number)
    return trackAfterDrop(view, before, head)

  const asHigh = streamsAsHighAs(view, head)
  const group = (asHigh[0] ?? before)?.group
  if (group === undefined || asHigh.some((one) => one.group !== group)) return undefined

  const entry = view.claims.groups.get(group)
  if (entry === undefined) return undefined
  return asHigh.length > 0 ? { head, group, entry } : before
}

/**
 * Updates a sole claim after the replicas' head has dropped below it. Returns undefined if the claim cannot
 * explain the drop as one replica's fault.
 */
function trackAfterDrop(view: Streams, claim: SoleClaim, head: DecidedHead): SoleClaim | undefined {
  if (claim.isOverruled) return head.position < claim.head.position ? undefined : claim

  // Drop the claim if another member has reached it, or if its replica has disconnected or found records lost.
  const { group } = claim
  const asHigh = streamsAsHighAs(view, claim.head)
  if (asHigh.some((one) => one.group !== group)) return undefined
  const entry = view.claims.groups.get(group)
  if (entry === undefined || entry !== claim.entry) return undefined

  // Keep the claim while its replica still reports that head, and is trusted: the others have not outvoted
  // it.
  const isUncontradicted = asHigh.length > 0 && isTrusted(view.claims, group)
  if (isUncontradicted) return claim

  // The replica was outvoted or has gone back. Overrule its claim once it has applied another record.
  const own = [...view.streams.values()].filter((one) => one.group === group)
  const applied = Math.max(...own.map((one) => one.applied))
  const { contradictedAt = applied } = claim
  return { ...claim, contradictedAt, isOverruled: applied > contradictedAt }
}

function streamsAsHighAs(view: Streams, { head }: DecidedHead): Stream[] {
  return [...view.streams.values()].filter((one) => one.head.head.number >= head.number)
}

/**
 * Adds an overruled claim to `rollbacks`, the summary of the reorgs that have lowered the feed's head, so
 * that the lower head counts as explained.
 */
export function withOverruled(
  rollbacks: Rollbacks | undefined,
  claim: SoleClaim | undefined,
): Rollbacks | undefined {
  if (rollbacks === undefined || !claim?.isOverruled) return rollbacks

  // Count the claim as a rollback at the next feed position. `head` and `safe` are the positions of the last
  // rollback of each, and `headFrom` and `safeFrom` the highest blocks from which each was lowered.
  const { position, head, safe } = claim.head
  return {
    head: Math.max(rollbacks.head, position + 1),
    safe: Math.max(rollbacks.safe, position + 1),
    headFrom: Math.max(rollbacks.headFrom, head.number),
    safeFrom: Math.max(rollbacks.safeFrom, safe.number),
  }
}
