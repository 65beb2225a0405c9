/**
 * Decides whether a replica with `--state sync` downloads the state from a node, or *follows* a replica that
 * has it or is downloading it, which means to copy the state from that replica. All replicas can therefore
 * have the same options, the node serves its state once, and the download resumes elsewhere if its replica is
 * lost.
 *
 * A replica always follows one that has the full state. Otherwise, a replica that can read reth's database
 * takes precedence over one that cannot. Among those that can, the one that has copied the most of it takes
 * precedence. Such a copy is shared only when it is complete, so switching to another replica would lose its
 * progress.
 *
 * Among equals, a replica that is downloading keeps doing so, unless another one is also downloading and has
 * a lower address. Two downloads at once only cost the node some work, so the replicas need not agree.
 */
import { stateServers } from '#cluster/gossip/membership/discovery.ts'
import type { MembershipView } from '#cluster/gossip/membership/membership-view.ts'

/** Time without progress after which a following replica downloads from the node itself. */
const STALL_MS = 90_000
/**
 * Replaces `STALL_MS` while the followed replica stages its copy, as it does with reth's database. That
 * progress is known only in thousandths.
 */
const STAGED_STALL_MS = 3_600_000
/** How long a replica ignores the other replicas after such a stall. */
const ALONE_MS = 900_000
/** The progress that is assumed for a replica that cannot read reth's database. */
const NO_ACCESS = -1

interface OwnProgress {
  /** The synced fraction of the state, or undefined while this replica needs none. */
  readonly progress: number | undefined
  /** The progress of its copy of reth's database, or undefined if it cannot read one. */
  readonly rethPermille?: number | undefined
}

/** One replica's side of the decision. Call `update` whenever the membership or the progress may have changed. */
export class StateElection {
  #isFollowing = false
  #isDownloading = false

  /** This replica's progress, and the best copy progress among the replicas that it could follow, at the last update. */
  #progress: number | undefined
  #leaderPermille = NO_ACCESS
  /** The start of the current wait for progress. */
  #movedMs = 0
  /** The time until which this replica follows no other. */
  #aloneUntilMs = -Infinity

  get isFollowing(): boolean {
    return this.#isFollowing
  }

  update(
    membership: MembershipView,
    { progress, rethPermille = NO_ACCESS }: OwnProgress,
    nowMs: number,
  ): void {
    // Find the replicas that this one should follow, by the rules in the file header. Those that offer
    // snapshots are not followed. `owner` is the other replica's address, and `lead` is how far its copy of
    // reth's database is ahead of this one's.
    const leaders = stateServers(membership).filter(({ health, owner, record }) => {
      if (health !== 'alive' || record.snapshots) return false
      if (record.state === 'full') return true

      const lead = (record.rethPermille ?? NO_ACCESS) - rethPermille
      return lead > 0 || (lead === 0 && (!this.#isDownloading || owner < membership.self))
    })
    const leaderPermille = Math.max(
      NO_ACCESS,
      ...leaders.map(({ record }) => record.stagedPermille ?? record.rethPermille ?? NO_ACCESS),
    )

    // Stop following for a while if neither this replica nor the most advanced one that it could follow has
    // made progress for too long.
    const hasMoved = progress !== this.#progress || leaderPermille !== this.#leaderPermille
    if (progress === undefined || hasMoved || !this.#isFollowing) this.#movedMs = nowMs
    this.#progress = progress
    this.#leaderPermille = leaderPermille
    const stallMs = leaderPermille === NO_ACCESS ? STALL_MS : STAGED_STALL_MS
    if (nowMs - this.#movedMs >= stallMs) this.#aloneUntilMs = nowMs + ALONE_MS

    this.#isFollowing = leaders.length > 0 && nowMs >= this.#aloneUntilMs
    this.#isDownloading = !this.#isFollowing
  }
}
