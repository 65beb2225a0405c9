/**
 * Maps the *phases* that a gateway reports for each replica and each master's node, such as `draining` or
 * `silent`, to the member states that the dashboard shows.
 */
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import { TOLERATED_LAG, windowBlocks } from '#ethereum/chain/block/window.ts'
import type { MemberState } from './contract.ts'

export type ReplicaPhase = 'ready' | 'catchingUp' | 'draining' | 'unreachable'
/** The state of a master's node as a gateway sees it. `unlinked` means that the gateway cannot reach the master. */
export type ClientPhase = 'connected' | 'maintenance' | 'silent' | 'unreachable' | 'unlinked'

/** What a gateway knows of a master's node. */
interface NodeReport {
  readonly client: ClientPhase
  readonly conditions?: readonly ConditionCode[]
}

/** Returns true if a lag of `blocks` exceeds the tolerance. An unknown lag does not. */
export function isFarBehind(blocks: number | null, blockTimeMs: number | null): boolean {
  return blocks !== null && blocks > windowBlocks(TOLERATED_LAG, blockTimeMs ?? undefined)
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
 * Returns the combined state of the cluster's nodes. They are down only if every master that the gateway reaches has
 * lost its node.
 *
 * @param isStalled true if the next block is overdue, and no node has it
 */
export function clientState(masters: readonly NodeReport[], isStalled: boolean): MemberState {
  const known = masters.filter(({ client }) => client !== 'unlinked')
  if (known.length > 0 && known.every(hasLostNode)) return 'down'
  return isStalled ? 'stalled' : 'at head'
}

/**
 * Returns true if a master's node is down or hung. Gateways avoid a `silent` node after a second, but a busy node
 * pauses that long, so it counts only once its master has raised the condition.
 */
export function hasLostNode({ client, conditions = [] }: NodeReport): boolean {
  return client === 'unreachable' || (client === 'silent' && conditions.includes('master/client-unreachable'))
}
