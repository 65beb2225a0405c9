/** Tells an operator beforehand what the free space of a volume is enough for (docs/operations/disk-space.md). */
import { freeDiskBytes } from '#io/node/disk/free-space.ts'
import { floorOf, type FloorOptions } from '#io/storage/disk-floor.ts'
import type { Finding } from '#master/profile/findings.ts'

export interface DiskPlan extends FloorOptions {
  readonly path: string
  /** The number of replicas that have yet to copy the state to this volume. */
  readonly copies: number
}

/** Returns the finding on a volume. @param copyBytes the size of one copy, or 0 if it is not known */
export function checkDiskSpace(plan: DiskPlan, copyBytes: number): Finding {
  const { path, copies } = plan
  const [free, floor] = [freeDiskBytes(path), floorOf('stateCopy', plan)]
  const text = `${path} has ${inGb(free)} free`
  const short = (status: Finding['status'], but: string): Finding => ({
    topic: 'disk',
    status,
    text: `${text}, but ${but}`,
    remedy:
      'free up space, use another data directory or, if no node shares the volume, lower --min-free-disk',
  })
  if (free < floorOf('blocks', plan))
    return short('failed', `no blocks are stored with less than ${inGb(floorOf('blocks', plan))}`)
  if (free < floor) return short('limited', `copies, caches and backfill pause with less than ${inGb(floor)}`)
  if (free < floor + copies * copyBytes)
    return short(
      'limited',
      `${copies === 1 ? 'a replica needs' : `${copies} replicas need`} ${inGb(floor + copies * copyBytes)} to copy the state. A copy that cannot fit does not start, and its replica fetches state on demand`,
    )
  const unknown =
    copies > 0 && copyBytes === 0 ? ". The size of this chain's state is not known in advance" : ''
  return { topic: 'disk', status: 'ok', text: `${text}, and copies pause at ${inGb(floor)}${unknown}` }
}

export function inGb(bytes: number): string {
  return `${(bytes / 1e9).toFixed(1)} GB`
}
