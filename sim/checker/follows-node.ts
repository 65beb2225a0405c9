/**
 * Checker for a head that changes between the replicas and the nodes (the `stalls` scenario). Feed positions do not
 * order such heads, so it compares them with the chain itself:
 * - P3: a later request is served at a descendant of every earlier response's block, unless a reorg has removed that;
 * - P9: a gateway that runs beside running masters soon serves each block, and fails no read of its head.
 */
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { ancestorAt, commonAncestor, describe } from '#sim/client/consensus.ts'
import { isOnChain } from '#sim/expected/decisions.ts'
import { type Exchange, RETRYABLE_CODES } from '#sim/user/exchange.ts'
import type { Checker, CheckerDeps } from './checker.ts'

/** The head follows after 5 s. A reorg can restart that time, and a poll and a head switch follow. */
const LAG_MS_MAX = 8_000
/** How long the cluster may take to serve again after a gateway or the masters have restarted. */
const RESTART_MS = 7_000

export function createFollowsNodeChecker({ world, consensus, cluster }: CheckerDeps): Checker {
  const nowMs = () => world.scheduler.nowMs()
  /** When each block of the current chain joined it. */
  const joinedMs = new Map<BuiltBlock, number>()
  const removed = new Set<BuiltBlock>()
  const responses: { readonly receivedMs: number; readonly block: BuiltBlock }[] = []
  let tip = consensus.canonical().head
  let restartedMs = 0
  consensus.onUpdate(() => {
    const { head } = consensus.canonical()
    const fork = commonAncestor(tip, head)
    for (let block = tip; block !== fork; block = block.parent as BuiltBlock) removed.add(block)
    for (let block = head; block !== fork; block = block.parent as BuiltBlock) joinedMs.set(block, nowMs())
    tip = head
  })
  return {
    onResponse({ exchange: { user, sentMs, receivedMs }, block }) {
      const lost = responses.find(
        (one) => one.receivedMs < sentMs && !removed.has(one.block) && !isOnChain(block, one.block),
      )
      if (lost)
        world.violate('P3', `${user} was served block ${describe(block)} after block ${describe(lost.block)}`)
      if (responses.at(-1)?.block !== block) responses.push({ receivedMs, block })
    },
    onExchange(exchange) {
      const failure =
        exchange.sentMs > restartedMs + RESTART_MS && isSteady() ? failureIn(exchange) : undefined
      if (failure !== undefined)
        world.violate('live', `the nodes are healthy, but ${exchange.user} got ${failure}`)
    },
    onSample() {
      if (!isSteady()) restartedMs = nowMs()
      for (const [i, { name }] of cluster.gateways.entries()) {
        const next = ancestorAt(tip, (cluster.runningGateway(i)?.status().head?.number ?? 0) + 1)
        if (next && nowMs() > Math.max(joinedMs.get(next) ?? 0, restartedMs + RESTART_MS / 2) + LAG_MS_MAX)
          world.violate('live', `${name} does not serve block ${describe(next)}, which the nodes have`)
      }
    },
  }

  function isSteady(): boolean {
    return [...cluster.gateways, ...cluster.masters.map(({ process }) => process)].every((one) => one.isUp())
  }
}

/** A call about a named block may need one that only the absent replicas have, or that no node has any more. */
function failureIn({ outcome, queries, minBlock, isInBurst }: Exchange): string | undefined {
  const mayNeedReplica = queries.some((query) => 'selector' in query && query.selector !== 'latest')
  if (isInBurst || minBlock > 0 || mayNeedReplica) return undefined
  if (outcome.kind === 'failed') return `${outcome.reason} for ${JSON.stringify(queries)}`
  const i = outcome.items.findIndex((item) => 'error' in item && RETRYABLE_CODES.includes(item.error.code))
  return i < 0 ? undefined : `${JSON.stringify(outcome.items[i])} for ${JSON.stringify(queries[i])}`
}
