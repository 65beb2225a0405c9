/**
 * Maps the *phases* that a gateway reports for each replica and each master's node, such as `draining` or
 * `silent`, to the member states that the dashboard shows.
 */
import type { MemberState } from './contract.ts'

/**
 * A member is far behind if its lag exceeds both this many blocks and `TIME_TOLERATED_MS`. Masters apply the
 * same threshold to their nodes.
 */
const BLOCKS_TOLERATED = 3
const TIME_TOLERATED_MS = 2_000
const BLOCK_TIME_MS_DEFAULT = 1_000

export type ReplicaPhase = 'ready' | 'catchingUp' | 'draining' | 'unreachable'
/** The state of a master's node as a gateway sees it. `unlinked` means that the gateway cannot reach the master. */
export type ClientPhase = 'connected' | 'maintenance' | 'silent' | 'unreachable' | 'unlinked'

/** Returns true if a lag of `blocks` exceeds the tolerance. An unknown lag does not. */
export function isFarBehind(blocks: number | null, blockTimeMs: number | null): boolean {
  const tolerated = Math.max(BLOCKS_TOLERATED, TIME_TOLERATED_MS / (blockTimeMs ?? BLOCK_TIME_MS_DEFAULT))
  return blocks !== null && blocks > tolerated
}

/** Returns the state of a replica that a gateway reaches, given its lag in blocks. */
export function replicaState(
  phase: Exclude<ReplicaPhase, 'unreachable'>,
  behind: number | null,
  blockTimeMs: number | null,
): MemberState {
  if (phase === 'draining') return 'draining'
  return phase === 'catchingUp' || isFarBehind(behind, blockTimeMs) ? 'catching up' : 'at head'
}

/**
 * Returns the combined state of the cluster's nodes. They are down only if every node whose phase is known is
 * unreachable or silent.
 *
 * @param isStalled true if the next block is overdue, and no node has it
 */
export function clientState(clients: readonly ClientPhase[], isStalled: boolean): MemberState {
  const known = clients.filter((phase) => phase !== 'unlinked')
  const isDown = known.length > 0 && known.every((phase) => phase === 'unreachable' || phase === 'silent')
  if (isDown) return 'down'
  return isStalled ? 'stalled' : 'at head'
}
