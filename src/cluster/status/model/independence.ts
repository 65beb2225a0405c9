/** Summarizes how much an attached cluster still depends on its node for reads. */
import { stateRangeOf } from '#cluster/link/history-range.ts'
import type { History, Independence } from '#cluster/status/contract.ts'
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
  // Omit on-demand replicas if a complete replica exists, because they then fetch state from it and not from
  // the node.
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

  // Find what the replicas cannot serve yet: those that are `lacking` state, whether any has built its trie,
  // and the oldest block whose logs any has (`chainFrom`). A replica that holds only `state` has no logs.
  const lacking = hasFullState ? [] : attached.filter(lacksState).map(({ id }) => id)
  const hasTrie = syncProgress.some(({ what, share }) => what === 'trie' && share === 1)
  const withLogs = attached.filter(({ holds }) => holds !== 'state')
  const chainFrom = Math.min(...withLogs.map((replica) => replica.chainFrom ?? Infinity))

  // Group the masters by how they prove blocks (docs/internals/change-sources.md): by executing them on a
  // local store, by executing them on state from the node, or from the state changes that the node reports.
  const mastersUsing = (...sources: string[]): string =>
    masters
      .filter(({ profile }) => sources.includes(profile?.source ?? ''))
      .map(({ id }) => id)
      .join(', ')
  const provingLocally = mastersUsing('execute')
  const needingProofs = mastersUsing('witness', 'bal', 'proofs')
  const needingChanges = mastersUsing('notification', 'outcome', 'keys', 'walk', 'hints')

  const needsClient: string[] = []

  // `rules` is present only while a master lacks trusted rules.
  if (rules) needsClient.push('calls that are not served as portable calls, traces and fees')
  if (lacking.length > 0) needsClient.push(`state that is not stored on ${lacking.join(', ')}`)
  if (needingProofs !== '') needsClient.push(`witnesses or proofs of new blocks for ${needingProofs}`)
  if (needingChanges !== '') needsClient.push(`state changes of new blocks for ${needingChanges}`)
  if (chainFrom > 0 && chainFrom < Infinity) needsClient.push(`blocks and logs below ${chainFrom}`)
  const stateFrom = historyOf({ replicas })?.from
  if (stateFrom !== 0)
    needsClient.push(`state and traces ${stateFrom ? `below ${stateFrom}` : 'from before the feed'}`)
  if (!hasTrie) needsClient.push('eth_getProof and eth_simulateV1')
  needsClient.push('transactions and pending')

  return { syncProgress, provingLocally, needsClient }
}

/** Describes how far back the ready replicas serve state. */
export function historyOf({ replicas }: Pick<GatewayReport, 'replicas'>): History | null {
  const ranges = replicas.flatMap((replica) => {
    const { id, phase, stateFrom } = replica
    return stateFrom === undefined || phase !== 'ready'
      ? []
      : [{ id, stateFrom, isComplete: isComplete(replica) }]
  })

  const range = stateRangeOf(ranges)
  return range ? { ...range, replicas: ranges.map(({ id, stateFrom }) => ({ id, from: stateFrom })) } : null
}
