/** Tells an operator beforehand what the free space of a volume is enough for (docs/production/requirements.md#disk-space). */
import { existsSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { freeDiskBytes } from '#base/io/node/disk/free-space.ts'
import { floorOf, type FloorOptions, LOW_FLOOR_BYTES } from '#base/io/storage/disk-floor.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { Finding } from '#master/profile/findings.ts'

export interface DiskPlan extends FloorOptions {
  readonly path: string
  /** The number of replicas that have yet to copy the state to this volume. */
  readonly copies: number
}

/**
 * Returns the finding on a volume.
 *
 * @param copyBytes what each copy has yet to write, or 0 if that is not known
 * @param localStoreBytes the same for a master's local store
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
  if (free < floorOf('blocks', plan))
    return {
      ...short('failed', `no blocks are stored with less than ${inGb(floorOf('blocks', plan))}`),
      code: 'store/disk-low',
    }
  if (free < floor) return short('limited', `copies, caches and backfill pause with less than ${inGb(floor)}`)
  if (free < floor + copies * copyBytes)
    return short(
      'limited',
      `${copies === 1 ? 'a replica needs' : `${copies} replicas need`} ${inGb(floor + copies * copyBytes)} to copy the state. A copy that cannot fit does not start, and its replica fetches state on demand`,
    )
  const allBytes = floor + copies * copyBytes + localStoreBytes
  if (free < allBytes)
    return short('limited', `at least ${inGb(allBytes)} are needed for the master to have a local store`)
  const unknown =
    copies > 0 && copyBytes === 0 ? ". The size of this chain's state is not known in advance" : ''
  return { topic: 'disk', status: 'ok', text: `${text}, and copies pause at ${inGb(floor)}${unknown}` }
}

/**
 * Returns the default floor for `path`, which is low if filling its volume would leave the node the usual one. That is
 * known only if geth's data is beside its socket. Device numbers would not show it, because volumes can share a pool.
 */
export function defaultFloorBeside(clientUrl: string, path: string, usualBytes: number): number {
  const data = join(dirname(clientUrl.slice('ipc:'.length)), 'geth/chaindata')
  const isApart = (one: string): boolean =>
    existsSync(one) && freeDiskBytes(one) - freeDiskBytes(path) > usualBytes
  return clientUrl.startsWith('ipc:') && [data, join(data, 'ancient')].every(isApart)
    ? LOW_FLOOR_BYTES
    : usualBytes
}

export function inGb(bytes: number): string {
  return `${(bytes / 1e9).toFixed(1)} GB`
}
