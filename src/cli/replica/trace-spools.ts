/** The folder `spool` of a replica: long traces on their way from compute threads to answer threads. */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { createSpools } from '#io/node/disk/spools.ts'
import type { Spools } from '#io/storage/spools.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'

const FOLDER = 'spool'

export function traceSpools({ dataPath }: Pick<ReplicaOptions, 'dataPath'>): Spools {
  return createSpools(join(dataPath, FOLDER), {
    bytesMax: replicaRpcLimits.spoolsBytesMax.value,
    clientBytesMax: replicaRpcLimits.callerSpoolsBytesMax.value,
    freeBytesMin: replicaRpcLimits.spoolFreeBytesMin.value,
    ageMaxMs: replicaRpcLimits.spoolTtlMs.value,
  })
}

/** Before the threads start: drops the files of an earlier process. */
export function emptyTraceSpools({ dataPath }: Pick<ReplicaOptions, 'dataPath'>): void {
  rmSync(join(dataPath, FOLDER), { recursive: true, force: true })
}
