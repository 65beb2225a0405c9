/**
 * First pass of catch-up: runs only fork choice over a range of the feed, to find out which blocks are
 * finalized. It records the positions at which the head was a block that was never undone later. Frames are
 * not decoded.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import { assert } from '#lib/assert.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import { decodeRecord } from '#feed/codec/record.ts'
import { type Restart, restartAfter } from '#replica/sync/commit/restart.ts'
import type { StartingPoint } from './starting-point.ts'
import { readTo } from '#replica/sync/read-ahead/read-to.ts'

/** After the record at `position`, `block` is the head, and it stays canonical. */
export interface SettledBlock {
  readonly position: number
  readonly block: BlockRef
}

export interface SurveyOptions {
  /** One past the last position to scan. */
  readonly end: number
  readonly horizonBlocks: number
  /**
   * The target of an interrupted catch-up. It must be reached in any case, because it was finalized when that
   * run started.
   */
  readonly begun: number | undefined
}

/** This many of the newest entries are all kept. Older ones are thinned out. */
const RECENT_KEPT = 2_048
const THINNED_FROM = 2 * RECENT_KEPT
const THINNED_BLOCKS = 64

export interface Survey {
  /**
   * In ascending order. The last is at or below both fork choice's floor and the head minus the state history
   * window.
   */
  readonly settled: readonly SettledBlock[]
  /** Position of the last record that undid a block which the store has. */
  readonly undoneAt: number | undefined
  /** The last `rebase` record. The store is reset there, and `finalized` lists only later blocks. */
  readonly restart: Restart | undefined
}

export async function surveyFeed(
  feed: RecordLog,
  { machine, position, heads: { head } }: StartingPoint,
  { end, horizonBlocks, begun }: SurveyOptions,
  signal: AbortSignal,
): Promise<Survey> {
  let settled: SettledBlock[] = []
  const thin = createThinning(begun)
  let undoneAt: number | undefined
  let restart: Restart | undefined
  for await (const records of readTo(feed, position, end, signal))
    for (const record of records) {
      for (const effect of machine.step(record.position, decodeRecord(record.bytes))) {
        if (effect.kind === 'rebased') {
          restart = restartAfter(record, effect.rebase, machine)
          settled = []
          undoneAt = undefined
        }
        if (effect.kind !== 'headMoved') continue
        const lowest = effect.undo.at(-1)
        if (lowest !== undefined && lowest.number <= head.number) undoneAt = record.position
        if (lowest !== undefined) while ((settled.at(-1)?.block.number ?? -1) >= lowest.number) settled.pop()
        // If one record moves the head twice, the second move counts.
        if (settled.at(-1)?.position === record.position) settled.pop()
        settled.push({ position: record.position, block: effect.to })
      }
      settled = thin(settled)
    }
  const heads = machine.heads()
  assert(heads !== undefined, 'a scan starts after the generation record')
  const limit = Math.max(Math.min(heads.floor.number, heads.head.number - horizonBlocks), begun ?? 0)
  return { settled: settled.filter(({ block }) => block.number <= limit), undoneAt, restart }
}

/** Thins a list only when it has doubled. A fixed threshold would copy a long list for each record. */
export function createThinning(begun: number | undefined): (settled: SettledBlock[]) => SettledBlock[] {
  let lengthMax = THINNED_FROM
  return (settled) => {
    if (settled.length <= lengthMax) return settled
    const kept = thinned(settled, begun)
    lengthMax = Math.max(THINNED_FROM, 2 * kept.length)
    return kept
  }
}

function thinned(settled: readonly SettledBlock[], begun: number | undefined): SettledBlock[] {
  const recentFrom = settled.length - RECENT_KEPT
  let kept = Number.NEGATIVE_INFINITY
  return settled.filter(({ block }, i) => {
    if (i < recentFrom && block.number !== begun && block.number - kept < THINNED_BLOCKS) return false
    kept = block.number
    return true
  })
}
