/** What a leader knows of one member's log, and how much it may send there (thesis §10.2.2). */

export type Flow =
  /** The end of the common log is unknown: one append at a time. */
  | { readonly kind: 'probing' }
  /** Appends follow each other without waiting for their answers. */
  | { readonly kind: 'streaming'; inFlight: { readonly last: number; readonly bytes: number }[] }
  | { readonly kind: 'snapshot'; readonly index: number }

export interface Progress {
  /** The member has stored the leader's log up to here. */
  match: number
  next: number
  flow: Flow
  /** No append leaves until the member answers one, or answers a heartbeat. */
  isWaiting: boolean
  /** The member has answered since the last check of the quorum. */
  isActive: boolean
  toldCommit: number
  /** Both from its newest answer to a heartbeat. */
  round: number
  loyalUntilMs: number
}

export interface Window {
  readonly inFlightAppendsMax: number
  readonly inFlightBytesMax: number
}

export function unknownProgress(next: number): Progress {
  return {
    match: 0,
    next,
    flow: { kind: 'probing' },
    isWaiting: false,
    isActive: false,
    toldCommit: 0,
    round: 0,
    loyalUntilMs: 0,
  }
}

/** The progress of each of `members`. A new member is first offered the last entry, and counts as active. */
export function seated(
  known: ReadonlyMap<number, Progress>,
  members: readonly number[],
  lastIndex: number,
): Map<number, Progress> {
  const newcomer = (): Progress => ({ ...unknownProgress(Math.max(lastIndex, 1)), isActive: true })
  return new Map(members.map((id) => [id, known.get(id) ?? newcomer()]))
}

export function restartFlow(progress: Progress, flow: Flow, next = progress.match + 1): void {
  progress.flow = flow
  progress.next = next
  progress.isWaiting = false
  progress.toldCommit = Math.min(progress.toldCommit, next - 1)
}

export function isWindowFull({ flow }: Progress, window: Window): boolean {
  if (flow.kind !== 'streaming') return false
  const bytes = flow.inFlight.reduce((sum, append) => sum + append.bytes, 0)
  return flow.inFlight.length >= window.inFlightAppendsMax || bytes >= window.inFlightBytesMax
}
