/** The leader's replication progress and flow control for each member (Raft thesis §10.2.2). */

export type Flow =
  /** The last matching index is unknown, so one append is sent at a time. */
  | { readonly kind: 'probing' }
  /** Appends are pipelined without waiting for their responses. */
  | { readonly kind: 'streaming'; inFlight: { readonly last: number; readonly bytes: number }[] }
  /** A snapshot up to `index` has been offered, and no appends are sent meanwhile. */
  | { readonly kind: 'snapshot'; readonly index: number }

export interface Progress {
  /** The index up to which the member has stored the leader's log. */
  match: number
  /** The index of the next entry to send. */
  next: number
  flow: Flow
  /** If set, no append is sent until the member responds to an append or a heartbeat. */
  isPaused: boolean
  /** True if the member has responded since the leader last checked that a quorum is alive (CheckQuorum). */
  isActive: boolean
  /** The commit index that the member was last sent. */
  sentCommit: number
  /** The number of the latest heartbeat that the member has acknowledged. */
  round: number
  /** The time on the leader's clock before which the member will not elect another leader. */
  leaseUntilMs: number
}

/** Limits on the unacknowledged appends to one member. */
export interface Window {
  readonly inFlightAppendsMax: number
  readonly inFlightBytesMax: number
}

/** Returns the progress of a member whose log is unknown, and which will be probed at index `next`. */
export function unknownProgress(next: number): Progress {
  return {
    match: 0,
    next,
    flow: { kind: 'probing' },
    isPaused: false,
    isActive: false,
    sentCommit: 0,
    round: 0,
    leaseUntilMs: 0,
  }
}

/**
 * Returns the progress of each of `members`, which it takes from `known` if it is there. A new member is
 * first probed with the last entry, and counts as active.
 */
export function progressForMembers(
  known: ReadonlyMap<number, Progress>,
  members: readonly number[],
  lastIndex: number,
): Map<number, Progress> {
  const newProgress = (): Progress => ({ ...unknownProgress(Math.max(lastIndex, 1)), isActive: true })
  return new Map(members.map((id) => [id, known.get(id) ?? newProgress()]))
}

/** Switches a member to another flow, which resumes sending at index `next`. */
export function restartFlow(progress: Progress, flow: Flow, next = progress.match + 1): void {
  progress.flow = flow
  progress.next = next
  progress.isPaused = false
  progress.sentCommit = Math.min(progress.sentCommit, next - 1)
}

export function isWindowFull({ flow }: Progress, window: Window): boolean {
  if (flow.kind !== 'streaming') return false
  const bytes = flow.inFlight.reduce((sum, append) => sum + append.bytes, 0)
  return flow.inFlight.length >= window.inFlightAppendsMax || bytes >= window.inFlightBytesMax
}
