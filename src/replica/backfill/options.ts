/**
 * The option `--block-history`, which sets how far back a replica keeps blocks (its *window*). If it is set,
 * *backfill* also downloads the blocks of that window that the store lacks.
 */
import type { Horizon, OptionTable, OptionValues } from '#base/lib/options.ts'
import type { Store } from '#store/store.ts'

export const DEFAULT_BLOCK_DAYS = 30
const DEFAULT_WINDOW: Horizon = { kind: 'time', seconds: DEFAULT_BLOCK_DAYS * 86_400 }

export const backfillOptions = {
  history: {
    flag: 'block-history',
    type: 'horizon',
    min: 128,
    max: 1_000_000_000,
    value: 'limit',
    group: 'Storage',
    help: 'Blocks, receipts and logs to keep and to backfill, in the form of --state-history and at least as far back (default: what the store was last given; for a new store 30d without backfill, as far as the disk has room, or all with --serve index)',
  },
} as const satisfies OptionTable

export type BackfillOptions = OptionValues<typeof backfillOptions>
type Settings = BackfillOptions & { readonly serve: string }

/**
 * Returns true if a replica fetches the blocks that its window lacks, which requires an explicit
 * `--block-history`. A replica with `--serve state` never does, because it keeps no transactions, receipts or
 * logs.
 */
export function wantsBackfill({ history, serve }: Settings): boolean {
  return history !== undefined && serve !== 'state'
}

/**
 * Returns the block history window of a store that was never given one. It is 30 days, except that two kinds of
 * store keep all blocks: one with `--serve index`, which serves transactions, receipts and logs but no state, and
 * one from a release that never pruned.
 */
export function defaultBlockWindow(serve: string, store: Pick<Store, 'predatesRetention'>): Horizon {
  const keepsAll = serve === 'index' || store.predatesRetention()
  return keepsAll ? { kind: 'all' } : DEFAULT_WINDOW
}

/**
 * Returns the size at which the default block history of new stores stops growing (disk-share.ts).
 *
 * @param roomBytes the space on their volume that neither the floor nor anything else takes
 */
export function defaultBlockBytesMax(roomBytes: number, stores: number): number {
  return Math.max(0, roomBytes) / (stores + 1)
}
