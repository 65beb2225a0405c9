/** What a replica's process decides once, however often the replica is restarted within it. */
import { dirname } from 'node:path'
import type { Invocation } from '#service/cluster-file/machine.ts'
import { checkServeMode, type replicaCommandOptions } from '#service/options/roles/replica.ts'
import { loadCrashRecord } from '#service/runtime/addon-crash.ts'
import { storeLimits } from '#store/lmdb/limits.ts'
import { resolveDataPath } from './on-demand.ts'

/** Shutdown timeout. Most of it is for flushing the store to disk, without which a reboot loses the store. */
export const STOP_MS = storeLimits.closeTimeoutMs.value + 6_000

type Parsed = Invocation<typeof replicaCommandOptions>

/** The parsed options of a replica, as plain data that can be sent to a thread. */
export interface ReplicaInvocation {
  readonly values: Parsed['values'] & { readonly dataPath: string }
  readonly origins: Parsed['origins']
  readonly cluster: { readonly file: { readonly path: string } } | undefined
  /** True if the data directory is removed when the process exits. */
  readonly isTemporary: boolean
}

/** The address of a replica's internal port, and the URL of its JSON-RPC port. */
export interface ReplicaUrls {
  readonly address: string
  readonly http: string
}

/** Chooses the data directory, and the build of the EVM. @throws Fault options/invalid, options/missing */
export function resolveInvocation({ values, origins, cluster }: Parsed): ReplicaInvocation {
  checkServeMode(values)
  const dataPath = resolveDataPath(values)
  // A temporary directory does not outlast the process, but its parent does.
  loadCrashRecord(values.dataPath ?? dirname(dataPath))

  return {
    values: { ...values, dataPath },
    origins,
    cluster: cluster && { file: { path: cluster.file.path } },
    isTemporary: values.dataPath === undefined,
  }
}
