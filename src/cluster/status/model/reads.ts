/** Computes the dashboard's headline: the share of reads that were served without the node. */
import type { Reads } from '#cluster/status/contract.ts'
import type { GatewayReport } from '#cluster/status/gateway-report.ts'

/**
 * The sources that serve a read without the node. An upstream is not among them, because it is queried only
 * after the node.
 */
const LOCAL_SOURCES = ['gateway', 'cache', 'replica']
/** How an operator lets replicas serve portable calls on a chain or fork that is not listed. */
export const OPT_IN =
  'to let replicas serve them, run drover compare --file with your traffic, and set --portable-calls on if it advises that'
const ONLY_ON_DEMAND = 'all replicas have --state on-demand: add one with --state sync'

/** Summarizes the reads of the last minute. Returns null if the gateway does not report them. */
export function readsOf({
  readsInLastMinute,
  replicas = [],
}: Pick<GatewayReport, 'readsInLastMinute'> & Partial<Pick<GatewayReport, 'replicas'>>): Reads | null {
  if (readsInLastMinute === undefined) return null

  const counts = Object.entries(readsInLastMinute.bySource)
  const total = counts.reduce((sum, [, count]) => sum + count, 0)
  if (total === 0) return { total, withoutNode: null, compared: 0, sources: [], forwarded: [] }

  const local = counts.reduce((sum, [source, count]) => sum + (LOCAL_SOURCES.includes(source) ? count : 0), 0)

  // Check whether all replicas that keep state are on-demand replicas. One that holds only the `index`
  // (transactions, receipts and logs) keeps none.
  const withState = replicas.filter(({ holds }) => holds !== 'index')
  const isOnDemand = withState.length > 0 && withState.every((replica) => replica.isOnDemand)

  return {
    total,
    withoutNode: local / total,
    compared: (readsInLastMinute.compared ?? 0) / total,
    sources: counts
      .filter(([, count]) => count !== 0)
      .map(([source, count]) => ({ source, share: count / total })),
    forwarded: readsInLastMinute.forwarded.map(({ method, reason, text, count }) => ({
      method,
      reason: isOnDemand && reason === 'missing_state' ? ONLY_ON_DEMAND : text,
      share: count / total,
    })),
  }
}

/**
 * Describes in a few sentences how many portable calls the replicas have served, and how the sample of them
 * that was repeated at the node has compared. Returns null while the chain's rules are trusted.
 */
export function describePortable({
  portable,
  readsInLastMinute,
}: Pick<GatewayReport, 'portable' | 'readsInLastMinute'>): string | null {
  if (portable === undefined) return null

  const { state, samples, problem, difference, hasDiffered } = portable
  const { calls = 0, forwardedCalls = 0 } = readsInLastMinute ?? {}
  const share = Math.floor((1_000 * (calls - forwardedCalls)) / calls) / 10
  const summary = {
    on:
      calls === 0
        ? 'No calls in the last minute.'
        : `${share} % of ${calls.toLocaleString('en')} calls stayed off the node in the last minute.`,
    off: problem
      ? `The nodes serve all calls, because ${problem}. Next: ${OPT_IN}.`
      : 'Turned off by the setting portableCalls of a master.',
    suspended: 'Suspended until rechecks agree, or until drover maintain --release findings.',
  }[state]

  const checked = `Samples checked at the node: ${samples.toLocaleString('en')}${difference || hasDiffered ? '' : ', all equal'}.`
  return [
    summary,
    state === 'on' && problem && `The probe fails: ${problem}.`,
    samples > 0 && checked,
    difference && `Last difference: ${difference}.`,
    hasDiffered && "One has differed: see the masters' logs.",
  ]
    .filter(Boolean)
    .join(' ')
}
