/** Options for backfill: the download of blocks that predate the feed. */
import { Fault } from '#lib/fault.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'

export const backfillOptions = {
  history: {
    flag: 'block-history',
    type: 'text',
    default: '0',
    value: 'blocks',
    group: 'Storage',
    help: 'Number of blocks before the start of the feed to backfill, with receipts and logs, or all',
  },
} as const satisfies OptionTable

export type BackfillOptions = OptionValues<typeof backfillOptions>

/**
 * Parses `--block-history` into a number of blocks, or Infinity for `all`.
 * @throws Fault options/invalid
 */
export function parseBackfillBlocks({ history }: BackfillOptions): number {
  if (history === 'all') return Number.POSITIVE_INFINITY
  if (/^\d{1,10}$/.test(history)) return Number(history)
  throw new Fault(
    'options/invalid',
    `--block-history takes a number of blocks, such as 216000 for 30 days of mainnet, or "all", not "${history}"`,
  )
}
