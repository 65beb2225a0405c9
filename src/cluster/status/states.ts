/**
 * Maps the phases that links and the gateway's `/status` report to the member states that the dashboard
 * shows.
 */
import type { MemberState } from './contract.ts'

/** The threshold that masters apply to their nodes: a lag of more than 3 blocks and more than 2 s. */
const BLOCKS_TOLERATED = 3
const TIME_TOLERATED_MS = 2_000
const BLOCK_TIME_MS_DEFAULT = 1_000

export type ReplicaPhase = 'ready' | 'catchingUp' | 'draining' | 'unreachable'
export type ClientPhase = 'connected' | 'maintenance' | 'silent' | 'unreachable' | 'unlinked'

export function isFarBehind(blocks: number | null, blockTimeMs: number | null): boolean {
  const tolerated = Math.max(BLOCKS_TOLERATED, TIME_TOLERATED_MS / (blockTimeMs ?? BLOCK_TIME_MS_DEFAULT))
  return blocks !== null && blocks > tolerated
}

export function replicaState(
  phase: Exclude<ReplicaPhase, 'unreachable'>,
  behind: number | null,
  blockTimeMs: number | null,
): MemberState {
  if (phase === 'draining') return 'draining'
  return phase === 'catchingUp' || isFarBehind(behind, blockTimeMs) ? 'catching up' : 'at head'
}

/**
 * Returns the combined state of the cluster's nodes. One connected node is sufficient.
 *
 * @param isStalled true if some replica receives heartbeats, but no master has a new block
 */
export function clientState(clients: readonly ClientPhase[], isStalled: boolean): MemberState {
  const known = clients.filter((phase) => phase !== 'unlinked')
  const isDown = known.length > 0 && known.every((phase) => phase === 'unreachable' || phase === 'silent')
  if (isDown) return 'down'
  return isStalled ? 'stalled' : 'at head'
}
