/**
 * Generates random feed histories with two masters and reorgs, and dumps the resulting store rows for
 * comparison.
 */
import * as fc from 'fast-check'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import type { RecordBody } from '#cluster/feed/records/records.ts'
import { dumpTables } from '#store/testing/dump.ts'
import { heartbeatAt, Feed, headAt, partsOf } from './feed.ts'

/** One step of a history: the leader undoes `depth` blocks and builds `depth + 1` new ones. */
export interface Step {
  readonly depth: number
  /** The number of records into which each of the leader's frames is split. */
  readonly parts: number
  /**
   * Whether a second master publishes a sibling block, in two records: one before the leader reports its new
   * head, and one after. The leader may ignore the sibling, or follow it at once or with its next block.
   */
  readonly sibling: 'none' | 'ignored' | 'followed' | 'followed later'
}

/** Publishes a history to the feed. */
export async function publishHistory(feed: Feed, plan: readonly Step[]): Promise<void> {
  await feed.begin()

  const chain: Frame[] = []
  for (const [step, { depth, parts, sibling }] of plan.entries()) {
    const back = Math.min(depth, chain.length)
    chain.splice(chain.length - back)
    for (let i = 0; i <= back; i++) {
      chain.push(feed.block(chain.at(-1), `s${step}`, step * 3 + i))
      await feed.publish('m1', ...partsOf(chain.at(-1) as Frame, parts))
    }

    // Let the second master publish a sibling of the new head, around the leader's head event.
    const other = feed.block(chain.at(-2), `sibling${step}`, step)
    const [half, rest] = partsOf(other, 2) as [RecordBody, RecordBody]
    if (sibling !== 'none') await feed.publish('m2', half, heartbeatAt(refOf(other.block.header)))
    await feed.publish('m1', headAt(chain.at(-1) as Frame, chain.at(-7)))
    if (sibling === 'none') continue

    await feed.publish('m2', rest, headAt(other), ...partsOf(chain.at(-1) as Frame, 2))
    if (sibling === 'ignored') continue
    chain.splice(-1, 1, other)
    if (sibling === 'followed') await feed.publish('m1', headAt(other))
  }
}

/** Generates histories of 3 to `maxLength` steps. */
export const plansOf = (maxLength: number) =>
  fc.array(
    fc.record<Step>({
      depth: fc.constantFrom(0, 0, 0, 1, 2, 4),
      parts: fc.constantFrom(1, 1, 2, 3),
      sibling: fc.constantFrom('none', 'ignored', 'followed', 'followed later'),
    }),
    { minLength: 3, maxLength },
  )

/**
 * Dumps all rows except the commit counter and the tables of code and preimages, in which undone blocks may
 * leave rows.
 */
export function allRows(kv: KeyValue) {
  const { meta, code: _code, preimages: _preimages, ...rest } = dumpTables(kv)
  const status = '0x737461747573 0x' // "status", then the counter
  return { ...rest, meta: meta.map((row) => (row.startsWith(status) ? row.slice(status.length + 16) : row)) }
}
