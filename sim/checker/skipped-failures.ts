/**
 * Checker for P2: before a master makes the feed skip a block that it has seen fail, it records that
 * failure on the feed, where it outlasts a restart.
 */
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { ancestorAt, describe } from '#sim/client/consensus.ts'
import type { ForkPlan } from '#sim/fault/unknown-fork.ts'
import type { Checker, CheckerDeps } from './checker.ts'

interface Stop {
  readonly block: BuiltBlock
  readonly trustRulesAt: number | undefined
  readonly isSameRun: () => boolean
}

export function createSkippedFailuresChecker(
  { world, consensus, cluster }: CheckerDeps,
  plan: ForkPlan,
): Checker {
  /** The failed block at which each master has stopped, by the master's name. */
  const stops = new Map<string, Stop>()
  let recordsRead = 0
  /** The values of `--trust-rules-at` that a failure on the feed has withdrawn. One failure is enough for each. */
  const withdrawn = new Set<number | undefined>()
  for (const [i, { settings, process }] of cluster.masters.entries())
    settings.onStop = ({ block: { hash }, isInconclusive }) => {
      const block = consensus.block(hash)
      const run = process.incarnations()
      // A wrong config explains the failure of a Prague block, and false contents prove nothing.
      const isEvidence = !isInconclusive && plan.fork.change !== 'prague' && plan.offers[i]?.lie === undefined
      if (block?.breaksOldRules && isEvidence)
        stops.set(process.name, {
          block,
          trustRulesAt: settings.trustRulesAt,
          isSameRun: () => process.incarnations() === run,
        })
    }
  return {
    onFrame: ({ master }) => void stops.delete(master.process.name),
    onSample() {
      for (const { bytes } of cluster.monitor.records().slice(recordsRead)) {
        recordsRead++
        const { producer, body } = decodeRecord(bytes)
        if (body.kind === 'heartbeat' && body.rules?.failed) withdrawn.add(body.rules.failed.trustedAt)
        const stop = stops.get(producer)
        if (body.kind !== 'rebase' || !stop?.isSameRun()) continue
        const { block } = stop
        const base = consensus.block(body.base.hash)
        const isSkipped = block.number > body.after.number && base && ancestorAt(base, block.number) === block
        if (isSkipped && !withdrawn.has(stop.trustRulesAt))
          world.violate(
            'P2',
            `${producer} skips block ${describe(block)} without recording that it has failed`,
          )
      }
    },
  }
}
