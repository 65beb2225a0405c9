/** Options of a replica that copies the blocks from before its feed. */
import { Fault } from '#lib/fault.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'

export const olderOptions = {
  history: {
    flag: 'block-history',
    type: 'text',
    default: '0',
    value: 'BLOCKS|all',
    help: 'beside a running node: copy so many blocks from before the feed in the background, with receipts and logs',
  },
} as const satisfies OptionTable

export type OlderOptions = OptionValues<typeof olderOptions>

/** The number of blocks in `--block-history`; Infinity for all. @throws Fault options/invalid */
export function olderBlocksIn({ history }: OlderOptions): number {
  if (history === 'all') return Number.POSITIVE_INFINITY
  if (/^\d{1,10}$/.test(history)) return Number(history)
  throw new Fault('options/invalid', `--block-history takes a number of blocks or "all", not "${history}"`)
}
