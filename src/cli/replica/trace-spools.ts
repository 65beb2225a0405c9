/**
 * Spool files that carry large traces from compute threads to RPC threads (`spool` in a replica's data
 * directory).
 */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { createSpools } from '#io/node/disk/spools.ts'
import { floorOf } from '#io/storage/disk-floor.ts'
import type { Spools } from '#io/storage/spools.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'

const DIRECTORY = 'spool'

/** Opens the spool directory with the replica's size and age limits. */
export function openTraceSpools(options: Pick<ReplicaOptions, 'dataPath' | 'freeDiskBytesMin'>): Spools {
  return createSpools(join(options.dataPath, DIRECTORY), {
    bytesMax: replicaRpcLimits.spoolsBytesMax.value,
    clientBytesMax: replicaRpcLimits.callerSpoolsBytesMax.value,
    freeBytesMin: floorOf('spool', options),
    ageMaxMs: replicaRpcLimits.spoolTtlMs.value,
  })
}

/** Deletes the spool files of an earlier process. Call it before the threads start. */
export function clearTraceSpools({ dataPath }: Pick<ReplicaOptions, 'dataPath'>): void {
  rmSync(join(dataPath, DIRECTORY), { recursive: true, force: true })
}
