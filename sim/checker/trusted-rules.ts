/**
 * Checker for the trust in rules (docs/concepts/guarantees.md#forks-and-rules, "When rules are trusted"):
 * - P2: a master marks every frame for which it has no reason to trust its rules.
 * - P1: no replica runs a call at such a block, and the node runs it at the requested block.
 * - Once all masters have a reason, the replicas take calls back.
 *
 * The simulated node returns the block's hash for the users' call, and an EVM returns nothing, so each result shows
 * who produced it.
 */
import { type BuiltBlock } from '#sim/client/block-builder.ts'
import { describe } from '#sim/client/consensus.ts'
import type { Master } from '#sim/cluster/cluster.ts'
import { resolveSelector } from '#sim/expected/state-query.ts'
import type { ForkPlan } from '#sim/fault/unknown-fork.ts'
import type { Checker, CheckerDeps } from './checker.ts'

/** What the frames of one block have said. */
interface Proofs {
  hasRules: boolean
  /** The values of `--trust-rules-at` that their masters had. */
  readonly settings: Set<number | undefined>
}

export function createTrustedRulesChecker(
  { world, consensus, cluster }: CheckerDeps,
  plan: ForkPlan,
): Checker {
  const proofs = new Map<BuiltBlock, Proofs>()
  /** Returns why a master must not trust its rules for a block, judging by that block alone. */
  const objection = ({ forked, header }: BuiltBlock, { settings }: Master): string | undefined => {
    if (forked === undefined) return undefined
    if (forked.change === 'prague') return plan.hasBegun() ? undefined : 'no config names its fork'
    if (header.hasUnknownFields) return 'its header has an unknown field'
    return plan.naming === 'always' && settings.trustRulesAt === undefined ? 'its fork is unknown' : undefined
  }
  /** Finds a block up to this one that has failed execution since the master's setting was made. */
  const failure = (block: BuiltBlock, { settings: { trustRulesAt } }: Master): string | undefined => {
    for (let at: BuiltBlock | undefined = block; at?.forked && proofs.has(at); at = at.parent) {
      if (at.forked.change === 'prague' || (at !== block && at.number <= (trustRulesAt ?? -1))) break
      if (at.breaksOldRules && proofs.get(at)?.settings.has(trustRulesAt))
        return `block ${describe(at)} has failed execution`
    }
    return undefined
  }
  const whyNoCall = (block: BuiltBlock): string | undefined => {
    const proven = proofs.get(block)
    if (proven !== undefined) return proven.hasRules ? undefined : 'its frame is without rules'
    const objections = cluster.masters.map((master) => objection(block, master))
    return objections.includes(undefined) ? undefined : objections[0]
  }
  const lingering = (): string | undefined => {
    const found = cluster
      .runningGateway()
      ?.status()
      .replicas.find(({ conditions }) => conditions.some((code) => code.startsWith('fork/')))
    return plan.restoresRules() && found
      ? `${found.address} still reports ${found.conditions.join(', ')}`
      : undefined
  }
  return {
    onFrame({ master, frame, block }) {
      const proven = proofs.get(block) ?? { hasRules: false, settings: new Set() }
      proofs.set(block, proven)
      proven.settings.add(master.settings.trustRulesAt)
      if (frame.withoutRules) return
      proven.hasRules = true
      const reason = objection(block, master) ?? failure(block, master)
      if (reason !== undefined)
        world.violate(
          'P2',
          `${master.process.name} trusts its rules for block ${describe(block)}, but ${reason}`,
        )
    },
    onResponse({ exchange, items, block }) {
      for (const [i, query] of exchange.queries.entries()) {
        const item = items[i]
        if (query.kind !== 'call' || item === undefined || 'error' in item) continue
        const { selector } = query
        const at =
          typeof selector === 'object' ? consensus.block(selector.hash) : resolveSelector(selector, block)
        if (at === undefined || item.result === at.hash) continue
        const reason = item.result === '0x' ? whyNoCall(at) : `it ran at ${String(item.result)}`
        if (reason !== undefined)
          world.violate(
            'P1',
            `${exchange.user} received the result of a call at block ${describe(at)}, but ${reason}`,
          )
      }
    },
    pendingWork: lingering,
    onEnd() {
      const problem = lingering()
      if (problem !== undefined) world.violate('live', `all masters have trusted rules again, but ${problem}`)
    },
  }
}
