/**
 * The disk floor: the free space that each writer must leave, so that Drover never fills the disk of a node
 * (docs/production/requirements.md#disk-space). base/io/node/disk/free-space.ts enforces it, and tools/check/disk-writers.test.ts fails for a
 * writer that names no row of the table.
 */
import { faultCode } from '#base/lib/fault.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'

/** The share of `--min-free-disk` at which each writer stops. */
const WRITERS = {
  stateCopy: 1,
  trieBuild: 1,
  stateHistory: 1,
  backfill: 1,
  fetchedState: 1,
  spool: 1,
  snapshot: 1,
  scratch: 1,
  // A master deletes its store here, which the writers above must not be able to cause.
  localStore: 0.75,
  // By default these stop at 4 GiB. geth shuts down at 2 GiB.
  feed: 0.5,
  blocks: 0.5,
  auditLog: 0.5,
  // These have a small size limit, and a cluster needs them to keep serving.
  controlStore: 0,
  metadata: 0,
} as const

export type DiskWriter = keyof typeof WRITERS

/** The default of `--min-free-disk` where Drover knows that no node shares the disk. */
export const LOW_FLOOR_BYTES = 128 << 20
/** Files up to this size have no floor, because pruning needs its locks and a log needs its header. */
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
  return WRITERS[writer] && WRITERS[writer] * freeDiskBytesMin
}

/** Reports whether an error, or its cause, is a write that met the floor or a full disk. */
export function isDiskShortage(error: unknown): boolean {
  return error instanceof Error && [error, error.cause].map(faultCode).includes('store/disk-low')
}

/** The disk space that a copy has yet to write. Other copies to the same volume count it as used. */
export interface SpaceClaim {
  /** @throws Fault store/disk-low if the disk is below the floor, or no claim is held and `bytes` do not fit above it */
  check(bytes: number): void
  /**
   * Claims the bytes that remain, or releases the claim if they are 0. A claim expires unless it is renewed.
   *
   * @throws Fault store/disk-low like `check`, except for a release
   */
  hold(bytes: number): void
}
