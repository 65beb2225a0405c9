/** What a gateway's main thread publishes about the head, and its workers bind requests by (`threads/`). */
import type { DecidedHead } from '#ethereum/chain/block/decided-head.ts'
import type { GroupStatus } from './group-status.ts'
import type { GroupHead } from './leases/messages.ts'

/**
 * A served head. `feed` is set in a gateway group. `isOwn` marks a head that a member of a group has taken from its
 * own replicas while it has no lease, as `--consistency session` allows.
 */
export type SharedHead = DecidedHead & { readonly feed?: string; readonly isOwn?: true }

/** The limits of a read lease. */
export interface SharedLease {
  /** The lease covers the requests that arrived before this time. Null once it has been given up. */
  readonly untilMs: number | null
  /** How far the wall clock was ahead of the monotonic one. If that has grown, the machine may have been suspended. */
  readonly wallAheadMs: number
}

/** The head, and the permission to bind requests to it. */
export interface HeadState {
  /** The newest head that the gateway has served. */
  readonly head: SharedHead | undefined
  /** Undefined if the head needs no lease. */
  readonly lease?: SharedLease | undefined
  /** Undefined for a standalone gateway. */
  readonly group?: GroupState | undefined
}

export interface GroupState {
  readonly leaseDurationMs: number
  /** The time since the last lease arrived. */
  readonly withoutLeaseMs: number
  /** True if no lease has arrived for longer than it takes to replace a coordinator. */
  readonly isCutOff: boolean
  /** The head of the newest lease or, before the first, another one that the group is known to have reached. */
  readonly reached: GroupHead | undefined
  /** The latest head of which the gateway knows, even from the control store. Its feed is the one to serve. */
  readonly latest: GroupHead | undefined
  readonly status: GroupStatus
}
