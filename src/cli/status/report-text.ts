/** Formats the section of `drover status --members` that comes from gossip. */
import { formatColumns } from '#service/options/format.ts'
import type { Bounded } from '#cluster/gossip/membership/query-results.ts'
import { parseNames } from '#cluster/gossip/membership/settings.ts'
import type { Ranked } from '#cluster/gossip/membership/trending.ts'
import type { GossipReport } from '#cluster/gossip/inspect.ts'

const RANKS_SHOWN = 5

/**
 * Renders what the members have reported over gossip: the replicas' load and heads, who offers the state and
 * snapshots, the most used methods and contracts, and the cluster-wide settings. The setting `avoid` lists
 * members by name, so names that match no member are pointed out.
 */
export function reportText({
  members,
  replicas: { head, load },
  holders,
  snapshots,
  trending,
  settings,
}: GossipReport): string {
  const avoided = parseNames(settings['avoid'] ?? '')
  const unknownNames = avoided.filter(
    (name) => !members.some((member) => member.name === name && member.link !== undefined),
  )

  const summary = [
    ['replicas', load ? `${bounded(load.count)}, serving ${bounded(load.sum)} req/s` : ''],
    ['replica heads', head ? `${bounded(head.min)} to ${bounded(head.max)}` : ''],
    ['state sync from', holders.join(', ') || 'none'],
    ['snapshots', snapshots.map(offerText).join(', ') || 'none'],
    ['top methods (10 s)', ranked(trending.methods)],
    ['top contracts (10 s)', ranked(trending.contracts)],
    ['distinct contracts', bounded(trending.distinctContracts)],
    ['failing after', `${settings['votes']} members cannot reach one (votes)`],
    ['forgotten after', `${settings['forget-seconds']} s of silence (forget-seconds)`],
    ['avoided', avoided.join(', ')],
    ['left', members.flatMap(({ name, health }) => (health === 'left' ? name : [])).join(', ')],
    ['unknown names in avoid', unknownNames.join(', ')],
  ]
  return formatColumns(summary.filter(([, text]) => text !== '')).join('\n')
}

function offerText({ name, block, generation }: GossipReport['snapshots'][number]): string {
  return `${name} (block ${block}, generation ${generation})`
}

/** Formats an estimate, with its error bound unless it is exact. */
function bounded({ value, error }: Bounded): string {
  return error === 0 ? `${value}` : `${value} ± ${error}`
}

/** Formats the top entries of a ranking, each with its count. */
function ranked(all: readonly Ranked[]): string {
  return all
    .slice(0, RANKS_SHOWN)
    .map(({ name, count, error }) => `${name} ${bounded({ value: count, error })}`)
    .join(', ')
}
