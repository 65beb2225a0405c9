/**
 * Failure detector for replicas. Every status message counts as a heartbeat, and only a timer's *tick*
 * declares a replica silent. Other inputs do not, because after a pause of this process unread statuses may
 * still be waiting in the sockets. The first tick that finds a replica overdue only suspects it. The next
 * tick follows immediately, and all ready sockets are read in between.
 */

/** Bounds of the time without a status after which a replica is silent. The lower one applies on a quiet LAN. */
export const STATUS_TIMEOUT_MS = { min: 400, max: 1_000 }
/**
 * Delay from suspecting a replica to the next tick. A timer this short fires after the sockets that were
 * already ready have been read.
 */
const SUSPECT_MS = 1

export interface Liveness {
  /** When the next status of each live replica is overdue. */
  readonly dueMs: Map<string, number>
  /** The replicas that one tick has found overdue. */
  readonly suspects: Set<string>
}

export type LivenessInput =
  | { readonly kind: 'seen'; readonly id: string; readonly nowMs: number; readonly timeoutMs: number }
  /** Moves the deadline of a live replica. */
  | { readonly kind: 'due'; readonly id: string; readonly dueMs: number }
  /** Stops monitoring the replica. */
  | { readonly kind: 'left'; readonly id: string }
  | { readonly kind: 'tick'; readonly nowMs: number }

export function createLiveness(): Liveness {
  return { dueMs: new Map(), suspects: new Set() }
}

/** Applies one input, and returns the replicas that were just declared silent. */
export function stepLiveness(view: Liveness, input: LivenessInput): readonly string[] {
  if (input.kind === 'tick') return findSilent(view, input.nowMs)

  if (input.kind === 'due') {
    if (isAlive(view, input.id)) view.dueMs.set(input.id, input.dueMs)
    return []
  }

  view.suspects.delete(input.id)
  if (input.kind === 'seen') view.dueMs.set(input.id, input.nowMs + input.timeoutMs)
  else view.dueMs.delete(input.id)
  return []
}

export function isAlive(view: Liveness, id: string): boolean {
  return view.dueMs.has(id)
}

/** Returns when the next tick is needed, or Infinity if no replica is alive. */
export function livenessTickMs({ dueMs }: Liveness, nowMs: number): number {
  return Math.max(Math.min(...dueMs.values()), nowMs + SUSPECT_MS)
}

/** Suspects the overdue replicas, and removes and returns those that were suspected already. */
function findSilent({ dueMs, suspects }: Liveness, nowMs: number): readonly string[] {
  const overdue = [...dueMs].filter(([, ms]) => nowMs >= ms).map(([id]) => id)
  const silent = overdue.filter((id) => suspects.has(id))

  for (const id of overdue) suspects.add(id)
  for (const id of silent) {
    dueMs.delete(id)
    suspects.delete(id)
  }
  return silent
}
