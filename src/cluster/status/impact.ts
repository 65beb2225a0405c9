/**
 * Ranks the health conditions by their impact, so that the headline of the cluster's status (its `Verdict`)
 * names the one that matters most.
 *
 * Conditions of the ranks `callers` and `member` are reported in preference to a member that is down.
 * Conditions of the lower ranks are not, because the member that is down may be their cause.
 */
import { type ConditionCode, conditionOf } from '#base/telemetry/condition-table.ts'

/**
 * The ranks, from the largest impact to the smallest:
 * - `callers`: requests fail, wait, or may get a wrong response.
 * - `member`: the member does not do its work, so other members must.
 * - `waiting`: the member waits for another member.
 * - `node`: the node does more work.
 * - `latent`: nothing is affected yet, or the condition may last for months.
 */
const IMPACTS = ['callers', 'member', 'waiting', 'node', 'latent'] as const
export type Impact = (typeof IMPACTS)[number]

/**
 * The rank of each condition. It is `none` if the condition needs no attention, or if a dedicated entry of
 * `PROBLEMS` (problems.ts) describes it better.
 */
const IMPACT_OF = {
  'feed/masters-differ': 'callers',
  'memory/low': 'callers',
  'gateway/head-stalled': 'callers',
  'gateway/head-held': 'callers',
  'gateway/finality-reverted': 'callers',
  'gateway/feed-missing': 'callers',
  'gateway/no-lease': 'callers',
  'gateway/voters-gone': 'callers',
  'gateway/zero-length-leases': 'callers',
  'gateway/no-masters': 'callers',
  'gateway/part-missing': 'callers',

  'replica/bad-frame': 'member',
  'replica/wrong-state': 'member',
  'store/disk-low': 'member',
  'store/damaged': 'member',
  'trie/mismatch': 'member',
  'snapshot/unreadable': 'member',
  'feed/unreachable': 'member',
  'feed/truncated': 'member',
  'feed/throttled': 'member',
  'feed/damaged': 'member',
  'feed/silent': 'member',
  'feed/stale': 'member',
  'gateway/duplicate-id': 'member',
  'gateway/replica-down': 'member',
  'maintenance/overdue': 'member',
  'master/id-in-use': 'member',
  'master/client-syncing': 'member',
  'master/client-unreachable': 'member',
  'master/client-unsupported': 'member',
  'master/client-behind': 'member',
  'master/block-rejected': 'member',
  'master/reorg-too-deep': 'member',
  'master/pipeline-failed': 'member',
  'fork/stopped': 'member',
  'fork/passed': 'member',
  'member/unreachable': 'member',

  'replica/no-join-point': 'waiting',

  'replica/no-masters': 'node',
  'replica/unchecked-state': 'node',
  'state-sync/stalled': 'node',
  'state-sync/wrong-root': 'node',
  'gateway/following-node': 'node',
  'gateway/no-full-state': 'node',
  'master/call-differs': 'node',
  'master/local-store': 'node',

  'evm/sandboxed': 'latent',
  'replica/trace-format-mismatch': 'latent',
  'history/single-copy': 'latent',
  'history/damaged': 'latent',
  'history/import-stopped': 'latent',
  'replica/short-history': 'latent',
  'trie/no-state': 'latent',
  'trie/stalled': 'latent',
  'backfill/stalled': 'latent',
  'feed/low-retention': 'latent',
  'gateway/no-control-store': 'latent',
  'fork/ahead': 'latent',
  'fork/client-outdated': 'latent',
  'fork/schedules-differ': 'latent',

  'replica/catching-up': 'none',
  'replica/behind': 'none',
  'replica/trace-format-pinned': 'none',
  'replica/history-fits-disk': 'none',
  'state-sync/no-source': 'none',
  'backfill/pruned': 'none',
  'history/gap': 'none',
  'feed/old-schema': 'none',
  'gateway/head-behind': 'none',
  'gateway/differs-from-node': 'none',
  'gateway/replica-differs': 'none',
  'chain/stalled': 'none',
  'head/stale': 'none',
  'fork/no-rules': 'none',
  'client/state-changed': 'none',
} as const satisfies Record<ConditionCode, Impact | 'none'>

/**
 * Returns the condition with the largest impact, preferring errors within a rank, or undefined if none has
 * one of the given ranks. Codes that this release does not know are ignored.
 *
 * @param impacts the ranks to consider
 */
export function worstCondition(
  codes: readonly ConditionCode[],
  impacts: readonly Impact[] = IMPACTS,
): ConditionCode | undefined {
  const known = codes.filter((code) => conditionOf(code) !== undefined)
  for (const impact of impacts) {
    const found = known.filter((code) => IMPACT_OF[code] === impact)
    if (found.length > 0) return found.find((code) => conditionOf(code)?.level === 'error') ?? found[0]
  }
  return undefined
}
