/**
 * Decides whether a replica with `--state sync` downloads the state from a node, or follows a replica that has it or is
 * downloading it. All replicas can therefore have the same options, the node serves its state once, and the download
 * resumes elsewhere if its replica is lost.
 *
 * A replica that is downloading keeps doing so, unless another has the full state, or is also downloading and has a lower
 * address. Two downloads at once only cost the node some work, so the replicas need not agree.
 */
import { stateServers } from '#cluster/gossip/membership/discovery.ts'
import type { MembershipView } from '#cluster/gossip/membership/membership-view.ts'

/** After this long without progress, a follower turns to the node itself. */
const STALL_MS = 90_000
/** How long it then ignores the other replicas. */
const ALONE_MS = 900_000

/** One replica's side of the decision. Call `update` whenever the membership or the progress may have changed. */
export class StateElection {
  #isFollowing = false
  #isDownloading = false
  #progress: number | undefined
  #movedMs = 0
  #aloneUntilMs = -Infinity

  get isFollowing(): boolean {
    return this.#isFollowing
  }

  /** @param progress the synced fraction of the state, or undefined while this replica needs none */
  update(membership: MembershipView, progress: number | undefined, nowMs: number): void {
    if (progress === undefined || progress !== this.#progress || !this.#isFollowing) this.#movedMs = nowMs
    this.#progress = progress
    if (nowMs - this.#movedMs >= STALL_MS) this.#aloneUntilMs = nowMs + ALONE_MS
    const hasLeader = stateServers(membership).some(
      ({ health, owner, record }) =>
        health === 'alive' &&
        !record.snapshots &&
        (record.state === 'full' || !this.#isDownloading || owner < membership.self),
    )
    this.#isFollowing = hasLeader && nowMs >= this.#aloneUntilMs
    this.#isDownloading = !this.#isFollowing
  }
}
