/**
 * Every frame is published once (architecture §4, "Publishing once"), as far as that is possible. A master
 * never publishes a frame that it knows to be complete on the feed with the same delta. It knows all records
 * that it has read. After opening a feed or standing still for long, it reads the feed before it publishes,
 * so it also knows all records readable at that moment. Two masters that have not read each other's records
 * yet may both publish a frame.
 */
import { decodeRecord } from '#feed/codec/record.ts'
import type { Checker, CheckerParts } from './checker.ts'

export function createPublishedOnceChecker({ world, cluster }: CheckerParts): Checker {
  return {
    ended(decisions) {
      for (const { master, records, knownNext } of cluster.watch.said()) {
        for (const bytes of records) {
          const { body } = decodeRecord(bytes)
          if (body.kind !== 'framePart' || body.index > 0) continue
          const at = decisions.wholeAt(body.block.hash, body.deltaHash)
          if (at === undefined || at >= knownNext) continue
          const block = `block ${body.block.number}`
          world.violate(
            'P5',
            `${master} knew the feed below ${knownNext} but published ${block} again, which is complete at ${at}`,
          )
        }
      }
    },
  }
}
