/**
 * Tracks which replicas are silent. Each status is a sign of life, and only a tick declares a replica silent.
 * Other inputs do not, because after a pause of this process unread statuses may still wait in the sockets.
 * The first tick that finds a replica overdue only suspects it. The next one follows at once, and in between
 * all waiting sockets are read.
 */

/** Three link heartbeats: a replica silent for longer is asked nothing. */
export const SILENT_MS = 300
/** From suspecting a replica to the next tick. A timer this short fires after the sockets that were ready before it have been read. */
const SUSPECT_MS = 1

export interface Liveness {
  /** When each living replica was heard last. */
  readonly heardMs: Map<string, number>
  readonly suspects: Set<string>
}

export type LivenessInput =
  | { readonly kind: 'heard'; readonly id: string; readonly nowMs: number }
  /** Not watched any more. */
  | { readonly kind: 'left'; readonly id: string }
  | { readonly kind: 'tick'; readonly nowMs: number }

export function createLiveness(): Liveness {
  return { heardMs: new Map(), suspects: new Set() }
}

/** The replicas that have just fallen silent. */
export function stepLiveness(view: Liveness, input: LivenessInput): readonly string[] {
  if (input.kind === 'tick') return findSilent(view, input.nowMs)
  view.suspects.delete(input.id)
  if (input.kind === 'heard') view.heardMs.set(input.id, input.nowMs)
  else view.heardMs.delete(input.id)
  return []
}

export function isAlive(view: Liveness, id: string): boolean {
  return view.heardMs.has(id)
}

/** When the next tick is needed; Infinity where no replica lives. */
export function livenessTickMs({ heardMs }: Liveness, nowMs: number): number {
  return Math.max(Math.min(...heardMs.values()) + SILENT_MS, nowMs + SUSPECT_MS)
}

function findSilent({ heardMs, suspects }: Liveness, nowMs: number): readonly string[] {
  const overdue = [...heardMs].filter(([, ms]) => nowMs >= ms + SILENT_MS).map(([id]) => id)
  const silent = overdue.filter((id) => suspects.has(id))
  for (const id of overdue) suspects.add(id)
  for (const id of silent) {
    heardMs.delete(id)
    suspects.delete(id)
  }
  return silent
}
