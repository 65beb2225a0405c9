/** The spool files of a replica or a master (`spool` and `witnesses` in its data directory). */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { createSpools } from '#base/io/node/disk/spools.ts'
import { floorOf, type FloorOptions } from '#base/io/storage/disk-floor.ts'
import { spoolLimits, type Spools } from '#base/io/storage/spools.ts'

const DIRECTORY = 'spool'
const WITNESS_DIRECTORY = 'witnesses'

export interface SpoolOptions extends FloorOptions {
  readonly dataPath: string
  readonly responseBytesMax: number
}

/**
 * Opens the spool directory. It has room for at least four of the largest responses, and one caller may use
 * half of it. `floorOf` gives the disk space that must stay free.
 */
export function openSpools(options: SpoolOptions): Spools {
  const { dataPath, responseBytesMax } = options
  const bytesMax = Math.max(spoolLimits.spoolsBytesMax.value, 4 * responseBytesMax)
  return createSpools(join(dataPath, DIRECTORY), {
    responseBytesMax,
    bytesMax,
    callerBytesMax: bytesMax / 2,
    freeBytesMin: floorOf('spool', options),
    ageMaxMs: spoolLimits.spoolTtlMs.value,
  })
}

/** Opens the spools for a master's prefetched witnesses, which have their own limit and do not expire. */
export function openWitnessSpools(options: SpoolOptions, bytesMax: number): Spools {
  return createSpools(join(options.dataPath, WITNESS_DIRECTORY), {
    responseBytesMax: options.responseBytesMax,
    bytesMax,
    callerBytesMax: bytesMax,
    freeBytesMin: floorOf('spool', options),
    ageMaxMs: Number.POSITIVE_INFINITY,
  })
}

/** Deletes the spool files of an earlier process. Call it before the threads start. */
export function clearSpools({ dataPath }: Pick<SpoolOptions, 'dataPath'>): void {
  for (const name of [DIRECTORY, WITNESS_DIRECTORY])
    rmSync(join(dataPath, name), { recursive: true, force: true })
}
