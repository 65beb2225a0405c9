/**
 * Types of Raft's log entries, persistent state and messages. Messages may be lost, duplicated, delayed and
 * reordered.
 */
import type { MemberId, Membership, MembershipChange } from './membership.ts'

export interface EntryId {
  readonly index: number
  readonly term: number
}

export interface Entry extends EntryId {
  /** The payload, which is opaque to Raft. It is empty in a leader's first entry. */
  readonly data: string
  readonly change?: MembershipChange
}

/**
 * Identifies the last entry that a snapshot covers. The code that runs Raft stores and transfers the content.
 */
export interface SnapshotMetadata extends EntryId {
  readonly membership: Membership
}

/** The state that a member persists besides its log. */
export interface HardState {
  readonly term: number
  readonly vote: MemberId
  readonly commit: number
}

export type Body =
  /**
   * A `preVote` carries the term that its sender would start (Raft thesis §9.6). `isTransfer` means that the
   * leader is handing over to the sender, so voters need not wait for the leader's lease to end.
   */
  | { readonly kind: 'vote' | 'preVote'; readonly last: EntryId; readonly isTransfer: boolean }
  | {
      readonly kind: 'voteReply' | 'preVoteReply'
      readonly isGranted: boolean
      /** The candidate's last entry, echoed from its request. */
      readonly last: EntryId
      /** The voter's last committed entry. */
      readonly committed: EntryId
    }
  | {
      readonly kind: 'append'
      readonly previous: EntryId
      readonly entries: readonly Entry[]
      readonly commit: number
    }
  | { readonly kind: 'appended'; readonly index: number }
  /** The logs differ at `index`. `hint` is the follower's last entry that may still match. */
  | { readonly kind: 'mismatch'; readonly index: number; readonly hint: EntryId }
  | {
      readonly kind: 'heartbeat'
      readonly commit: number
      /** Numbers the leader's heartbeats. The reply repeats it. */
      readonly round: number
      readonly sentMs: number
      /** `tick` for a periodic heartbeat, and `read` for one that confirms the leadership before a read. */
      readonly cause: 'tick' | 'read'
    }
  /** The follower will not elect another leader before `leaseUntilMs` on the leader's clock. */
  | {
      readonly kind: 'heartbeatReply'
      readonly round: number
      readonly leaseUntilMs: number
      readonly cause: 'tick' | 'read'
    }
  | { readonly kind: 'snapshot'; readonly mark: SnapshotMetadata }
  | { readonly kind: 'timeoutNow' }
  | { readonly kind: 'readIndex'; readonly id: number }
  | { readonly kind: 'readIndexReply'; readonly id: number; readonly index: number }

export interface Message {
  readonly from: MemberId
  readonly to: MemberId
  readonly term: number
  readonly body: Body
}

export type BodyOf<Kind extends Body['kind']> = Body & { readonly kind: Kind }
