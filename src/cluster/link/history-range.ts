/** How far back a cluster serves state, from its replicas' ranges. Every gateway and every status gives this answer. */
import { blocksLasting } from '#ethereum/chain/block/window.ts'

/** Replicas with the same window differ by this many blocks at most, because they prune at different moments. */
export const PRUNING_SKEW_BLOCKS = blocksLasting(4_000)

export interface ReplicaRange {
  /** The oldest block whose state the replica serves. */
  readonly stateFrom: number
  /** False for a replica that lacks some of the state, which counts only if no replica has all of it. */
  readonly isComplete: boolean
}

/** Returns the oldest block whose state a replica serves, and how many have it. Undefined if none holds state. */
export function stateRangeOf(
  replicas: readonly ReplicaRange[],
): { readonly from: number; readonly copies: number } | undefined {
  const complete = replicas.filter(({ isComplete }) => isComplete)
  const counted = complete.length > 0 ? complete : replicas
  if (counted.length === 0) return undefined

  const from = Math.min(...counted.map(({ stateFrom }) => stateFrom))
  return { from, copies: complete.filter(({ stateFrom }) => stateFrom <= from + PRUNING_SKEW_BLOCKS).length }
}
