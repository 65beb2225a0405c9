/**
 * Decides whether a replica with `--state sync` downloads the state from a node, or follows a replica that has it or is
 * downloading it. All replicas can therefore have the same options, the node serves its state once, and the download
 * resumes elsewhere if its replica is lost.
 *
 * A replica that is downloading keeps doing so, unless another has the full state, or is also downloading and has a lower
 * address. Two downloads at once only cost the node some work, so the replicas need not agree.
 *
 * Before that rule, a replica that can read reth's database wins over one that cannot, and the one whose copy is further
 * over another. Such a copy is shared only when it is complete, so a change of the replica would lose it.
 */
import { stateServers } from '#cluster/gossip/membership/discovery.ts'
import type { MembershipView } from '#cluster/gossip/membership/membership-view.ts'

/** After this long without progress, a follower turns to the node itself. */
const STALL_MS = 90_000
/** The same while the other replica copies reth's database, whose progress is known only in thousandths. */
const RETH_STALL_MS = 3_600_000
/** How long it then ignores the other replicas. */
const ALONE_MS = 900_000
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
  #progress: number | undefined
  #leaderPermille = NO_ACCESS
  #movedMs = 0
  #aloneUntilMs = -Infinity

  get isFollowing(): boolean {
    return this.#isFollowing
  }

  update(
    membership: MembershipView,
    { progress, rethPermille = NO_ACCESS }: OwnProgress,
    nowMs: number,
  ): void {
    const leaders = stateServers(membership).filter(({ health, owner, record }) => {
      if (health !== 'alive' || record.snapshots) return false
      if (record.state === 'full') return true
      const lead = (record.rethPermille ?? NO_ACCESS) - rethPermille
      return lead > 0 || (lead === 0 && (!this.#isDownloading || owner < membership.self))
    })
    const leaderPermille = Math.max(
      NO_ACCESS,
      ...leaders.map(({ record }) => record.rethPermille ?? NO_ACCESS),
    )

    const hasMoved = progress !== this.#progress || leaderPermille !== this.#leaderPermille
    if (progress === undefined || hasMoved || !this.#isFollowing) this.#movedMs = nowMs
    this.#progress = progress
    this.#leaderPermille = leaderPermille
    const stallMs = leaderPermille === NO_ACCESS ? STALL_MS : RETH_STALL_MS
    if (nowMs - this.#movedMs >= stallMs) this.#aloneUntilMs = nowMs + ALONE_MS

    this.#isFollowing = leaders.length > 0 && nowMs >= this.#aloneUntilMs
    this.#isDownloading = !this.#isFollowing
  }
}
