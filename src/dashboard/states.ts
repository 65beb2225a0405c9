/** The state of each member in the words of the page, from what links and the gateway's `/status` tell. */
import type { MemberState } from './contract.ts'

/** As masters judge their clients: more than 3 blocks behind, and more than 2 s of blocks. */
const BLOCKS_TOLERATED = 3
const TIME_TOLERATED_MS = 2_000
const BLOCK_TIME_MS_DEFAULT = 1_000

export type ReplicaPhase = 'ready' | 'catchingUp' | 'draining' | 'away'
export type ClientPhase = 'there' | 'maintained' | 'silent' | 'away' | 'unlinked'

export function isFarBehind(blocks: number | null, blockTimeMs: number | null): boolean {
  const tolerated = Math.max(BLOCKS_TOLERATED, TIME_TOLERATED_MS / (blockTimeMs ?? BLOCK_TIME_MS_DEFAULT))
  return blocks !== null && blocks > tolerated
}

export function replicaState(
  phase: ReplicaPhase,
  behind: number | null,
  blockTimeMs: number | null,
): MemberState {
  if (phase === 'away') return 'gone'
  if (phase === 'draining') return 'draining'
  return phase === 'catchingUp' || isFarBehind(behind, blockTimeMs) ? 'catching up' : 'at head'
}

/** A master is there as long as it is linked, whatever its client does. */
export function masterState(client: ClientPhase): MemberState {
  if (client === 'unlinked') return 'gone'
  return client === 'maintained' ? 'maintaining' : 'at head'
}

/**
 * The cluster's view of its execution clients. One that is there is enough.
 * @param isStalled some replica hears masters, and none has a new block
 */
export function clientState(clients: readonly ClientPhase[], isStalled: boolean): MemberState {
  const known = clients.filter((phase) => phase !== 'unlinked')
  const isGone = known.length > 0 && known.every((phase) => phase === 'away' || phase === 'silent')
  if (isGone) return 'gone'
  return isStalled ? 'standing still' : 'at head'
}
