/**
 * Checks, before anything is started, what the free space of a volume is enough for
 * (docs/production/requirements.md#disk-space).
 *
 * Each kind of write has a *floor*: the free space at which it stops, so that Drover never fills a node's
 * disk. The floor of a copy of the state is `--min-free-disk`, and that of new blocks is a fraction of it.
 */
import { existsSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { freeDiskBytes } from '#base/io/node/disk/free-space.ts'
import { floorOf, type FloorOptions, LOW_FLOOR_BYTES } from '#base/io/storage/disk-floor.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { Finding } from '#master/profile/findings.ts'

/** A volume to check, and what will be written to it. */
export interface DiskPlan extends FloorOptions {
  readonly path: string
  /** The number of replicas that have yet to copy the state to this volume. */
  readonly copies: number
}

/**
 * Returns the finding on a volume. It is `failed` if not even new blocks would be stored, and `limited` if
 * the replicas' copies of the state or the master's local store would not fit above the floor.
 *
 * @param copyBytes the bytes that each copy of the state has yet to write, or 0 if that is not known
 * @param localStoreBytes the bytes that a master's local store has yet to write
 */
export function checkDiskSpace(
  plan: DiskPlan,
  copyBytes: number,
  localStoreBytes = 0,
): Finding & { readonly code?: FaultCode } {
  const { path, copies } = plan
  const free = freeDiskBytes(path)
  const floor = floorOf('stateCopy', plan)
  const text = `${path} has ${inGb(free)} free`
  const short = (status: Finding['status'], but: string): Finding => ({
    topic: 'disk',
    status,
    text: `${text}, but ${but}`,
    remedy:
      'free up space, use another data directory or, if no node shares the volume, lower --min-free-disk',
  })

  const blocksFloor = floorOf('blocks', plan)
  if (free < blocksFloor)
    return {
      ...short('failed', `no blocks are stored with less than ${inGb(blocksFloor)}`),
      code: 'store/disk-low',
    }
  if (free < floor) return short('limited', `copies, caches and backfill pause with less than ${inGb(floor)}`)

  const bytesForCopies = floor + copies * copyBytes
  if (free < bytesForCopies)
    return short(
      'limited',
      `${copies === 1 ? 'a replica needs' : `${copies} replicas need`} ${inGb(bytesForCopies)} to copy the state. A copy that cannot fit does not start, and its replica fetches state on demand`,
    )

  const allBytes = bytesForCopies + localStoreBytes
  if (free < allBytes)
    return short('limited', `at least ${inGb(allBytes)} are needed for the master to have a local store`)

  const unknown =
    copies > 0 && copyBytes === 0 ? ". The size of this chain's state is not known in advance" : ''
  return { topic: 'disk', status: 'ok', text: `${text}, and copies pause at ${inGb(floor)}${unknown}` }
}

/**
 * Returns the default of `--min-free-disk` for `path`. If the node's volumes have over `usualBytes` more free
 * space than the volume of `path`, Drover cannot fill them, and the small `LOW_FLOOR_BYTES` suffices.
 * Otherwise the default is `usualBytes`.
 *
 * The node's free space is known only if geth's data directory is beside its IPC socket. The function
 * compares free space rather than device numbers, because different volumes can share a storage pool.
 */
export function defaultFloorBeside(clientUrl: string, path: string, usualBytes: number): number {
  if (!clientUrl.startsWith('ipc:')) return usualBytes

  const chainData = join(dirname(clientUrl.slice('ipc:'.length)), 'geth/chaindata')
  const hasOwnSpace = (directory: string): boolean =>
    existsSync(directory) && freeDiskBytes(directory) - freeDiskBytes(path) > usualBytes
  return [chainData, join(chainData, 'ancient')].every(hasOwnSpace) ? LOW_FLOOR_BYTES : usualBytes
}

/** Formats a number of bytes as gigabytes, with one decimal. */
export function inGb(bytes: number): string {
  return `${(bytes / 1e9).toFixed(1)} GB`
}
