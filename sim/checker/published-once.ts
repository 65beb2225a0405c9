/**
 * Checks that masters avoid duplicate frames wherever they can (docs/internals/fork-choice.md).
 *
 * A master must not publish a frame if it could know that the feed already holds the complete frame with the
 * same delta. It is expected to know every record that it has read. After opening the feed or a long stall it
 * must read the feed before publishing, so it is also expected to know every record that was readable at that
 * moment. Two masters that have not yet read each other's records may both publish a frame.
 */
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import type { Checker, CheckerDeps } from './checker.ts'

export function createPublishedOnceChecker({ world, cluster }: CheckerDeps): Checker {
  return {
    onEnd(decisions) {
      for (const { master, records, knownNext } of cluster.monitor.appendAttempts()) {
        for (const bytes of records) {
          const { body } = decodeRecord(bytes)
          if (body.kind !== 'framePart' || body.index > 0) continue
          const at = decisions.completedAt(body.block.hash, body.deltaHash)
          if (at === undefined || at >= knownNext) continue
          const block = `block ${body.block.number}`
          world.violate(
            'P5',
            `${master} should have read the feed up to position ${knownNext}, but republished ${block}, which is complete at position ${at}`,
          )
        }
      }
    },
  }
}
