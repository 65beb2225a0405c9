/** Summarizes how much an attached cluster still depends on its node for reads. */
import type { Independence } from '#cluster/status/contract.ts'
import { type GatewayReport, isComplete } from '#cluster/status/gateway-report.ts'
import { lacksState } from '#cluster/link/partial-state.ts'

/**
 * Lists the sync progress of each attached replica, and the requests that still need the node.
 *
 * @returns null for a cluster that started at genesis
 */
export function independenceOf({
  replicas,
  masters,
  rules,
}: Pick<GatewayReport, 'replicas' | 'masters' | 'rules'>): Independence | null {
  // The other replicas then get missing state from that one.
  const hasFullState = replicas.some(isComplete)
  const attached = replicas.filter(
    ({ hasPartialState, isOnDemand }) => hasPartialState && !(isOnDemand && hasFullState),
  )
  if (attached.length === 0) return null
  const syncProgress = attached.flatMap(({ id, syncProgress: own = [] }) =>
    own.map(({ what, permille, secondsLeft }) => ({
      id,
      what,
      share: permille / 1_000,
      leftMs: secondsLeft === 0 ? null : 1_000 * secondsLeft,
    })),
  )
  const lacking = hasFullState ? [] : attached.filter(lacksState).map(({ id }) => id)
  const hasTrie = syncProgress.some(({ what, share }) => what === 'trie' && share === 1)
  const withLogs = attached.filter(({ holds }) => holds !== 'state')
  const chainFrom = Math.min(...withLogs.map((replica) => replica.chainFrom ?? Infinity))
  const using = (...sources: string[]): string =>
    masters.flatMap(({ id, profile }) => (sources.includes(profile?.source ?? '') ? id : [])).join(', ')
  const local = using('execute')
  const onClient = using('witness', 'bal', 'proofs')
  const notExecuting = using('notification', 'outcome', 'keys', 'walk', 'hints')
  return {
    syncProgress,
    provingLocally: local,
    needsClient: [
      ...(rules ? ['some calls, and all traces and fees'] : []),
      ...(lacking.length > 0 ? [`state that is not stored on ${lacking.join(', ')}`] : []),
      ...(onClient === '' ? [] : [`witnesses or proofs of new blocks for ${onClient}`]),
      ...(notExecuting === '' ? [] : [`state changes of new blocks for ${notExecuting}`]),
      ...(chainFrom > 0 && chainFrom < Infinity ? [`blocks and logs below ${chainFrom}`] : []),
      'state and traces from before the feed',
      ...(hasTrie ? [] : ['eth_getProof and eth_simulateV1']),
      'transactions and pending',
    ],
  }
}
