/**
 * The disk floor: the free space that each *writer*, a kind of data that Drover stores, must leave, so that
 * Drover never fills the disk of a node (docs/production/requirements.md#disk-space).
 * base/io/node/disk/free-space.ts enforces it. All code that writes to the disk must name its entry in
 * `WRITERS`, which tools/check/disk-writers.test.ts checks.
 */
import { faultCode } from '#base/lib/fault.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'

/** Each writer's floor, as a share of `--min-free-disk`. The writer stops when less than that is free. */
const WRITERS = {
  stateCopy: 1,
  trieBuild: 1,
  stateHistory: 1,
  backfill: 1,
  fetchedState: 1,
  spool: 1,
  snapshot: 1,
  scratch: 1,
  // A master deletes its local store at this floor. It is lower so that the writers above cannot cause that.
  localStore: 0.75,
  // These writers stop at 0.5 × 8 GiB = 4 GiB by default, which is still above the 2 GiB at which geth shuts
  // down.
  feed: 0.5,
  blocks: 0.5,
  auditLog: 0.5,
  // These writers have no floor, because their data is small and a cluster needs them to keep serving.
  controlStore: 0,
  metadata: 0,
} as const

export type DiskWriter = keyof typeof WRITERS

/** The default of `--min-free-disk` where Drover knows that no node shares the disk. */
export const LOW_FLOOR_BYTES = 128 << 20
/**
 * The size up to which a file is exempt from the floor. Deleting old data needs such files: pruning creates
 * locks, and a log creates a new file with only a header.
 */
export const SMALL_FILE_BYTES_MAX = 4_096

export const floorOptions = {
  freeDiskBytesMin: {
    flag: 'min-free-disk',
    type: 'bytes',
    default: '8GiB',
    min: 0,
    help: 'Disk space to leave free for a node on the same volume',
    over: 'copies, caches, spools and backfill pause; at half of it, so do the feed, new blocks and the audit log',
  },
} as const satisfies OptionTable

export type FloorOptions = OptionValues<typeof floorOptions>

/** Returns the bytes that a writer must leave free. Without the option, only writers that have no floor can write. */
export function floorOf(
  writer: DiskWriter,
  { freeDiskBytesMin = Infinity }: Partial<FloorOptions> = {},
): number {
  // Treat a share of 0 separately, because 0 times Infinity is NaN.
  const share = WRITERS[writer]
  return share === 0 ? 0 : share * freeDiskBytesMin
}

/**
 * Returns true if an error, or its cause, comes from a write that has reached the floor or found the disk
 * full.
 */
export function isDiskShortage(error: unknown): boolean {
  return error instanceof Error && [error, error.cause].map(faultCode).includes('store/disk-low')
}

/**
 * A reservation of the disk space that a bulk copy has yet to write. Other copies to the same volume count it
 * as used.
 */
export interface SpaceClaim {
  /**
   * Checks that the disk is above the floor and, unless the claim is already held, that `bytes` more would
   * fit.
   *
   * @throws Fault store/disk-low
   */
  check(bytes: number): void
  /**
   * Claims the bytes that remain, or releases the claim if they are 0. A claim expires unless it is renewed.
   *
   * @throws Fault store/disk-low like `check`, except for a release
   */
  hold(bytes: number): void
}
