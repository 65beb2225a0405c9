/** Computes the dashboard's headline: the share of reads that were served without the node. */
import type { Reads } from '#dashboard/contract.ts'
import type { GatewayReport } from '#dashboard/gateway-report.ts'

/** An upstream is queried only after the node, so its reads count as having needed the node. */
const LOCAL_SOURCES = ['gateway', 'cache', 'replica']

/** Summarizes the reads of the last minute. Returns null if the gateway does not report them. */
export function readsOf({ readsInLastMinute }: Pick<GatewayReport, 'readsInLastMinute'>): Reads | null {
  if (readsInLastMinute === undefined) return null
  const counts = Object.entries(readsInLastMinute.bySource)
  const total = counts.reduce((sum, [, count]) => sum + count, 0)
  if (total === 0) return { total, withoutNode: null, compared: 0, sources: [], forwarded: [] }
  const local = counts.reduce((sum, [source, count]) => sum + (LOCAL_SOURCES.includes(source) ? count : 0), 0)
  return {
    total,
    withoutNode: local / total,
    compared: (readsInLastMinute.compared ?? 0) / total,
    sources: counts.flatMap(([source, count]) => (count === 0 ? [] : { source, share: count / total })),
    forwarded: readsInLastMinute.forwarded.map(({ method, text, count }) => ({
      method,
      reason: text,
      share: count / total,
    })),
  }
}
