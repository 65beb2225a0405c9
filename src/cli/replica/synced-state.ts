/** The `synced-state` directory of a replica: the full state from before its feed. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { Fault } from '#lib/fault.ts'
import { dataFile } from '#store/lmdb/data-file.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import type { Scope } from '#lib/scope.ts'
import { type KeyValue, reading } from '#io/storage/key-value.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import type { StateSyncOptions } from '#replica/state-sync/options.ts'
import { parseEnode } from '#replica/state-sync/snap/enode.ts'
import { readSyncMarker } from '#store/base-state/sync-marker.ts'

type DataDirOptions = Pick<ReplicaOptions, 'dataPath'>

export function syncedStatePath({ dataPath }: DataDirOptions): string {
  return join(dataPath, 'synced-state')
}

/**
 * Validates the state sync options, and returns whether they enable state sync.
 *
 * @throws Fault options/invalid, peer/address
 */
export function isStateSyncEnabled({
  stateSync,
  stateSyncEnode,
  stateFrom,
  masters,
}: StateSyncOptions & ReplicaOptions): boolean {
  if (stateSyncEnode !== undefined && !stateSync)
    throw new Fault('options/invalid', '--state-sync-enode requires --state-sync')
  if (stateSyncEnode !== undefined) parseEnode(stateSyncEnode)
  else if (stateSync && masters.length === 0)
    throw new Fault(
      'options/invalid',
      '--state-sync needs to reach an execution client: add --masters or --state-sync-enode',
    )
  return stateSync || stateFrom.length > 0
}

/**
 * Opens the database of synced state until the scope closes. It is durable because a sync takes hours, and OS
 * read-ahead is off because its keys are hashes.
 *
 * @throws Fault state-sync/format, and the faults of `openLmdb`
 */
export function openSyncedState(
  options: DataDirOptions,
  mode: 'writer' | 'reader',
  scope: Pick<Scope, 'defer'>,
): KeyValue {
  const kv = openLmdb({ path: syncedStatePath(options), mode, durable: true, cacheBytes: 0 })
  scope.defer(() => kv.close())
  reading(kv, readSyncMarker)
  return kv
}

/**
 * Opens the synced state read-only, even if state sync is no longer enabled. In a replica, call it after the
 * state sync thread has started.
 *
 * @returns undefined if the database does not exist
 */
export function openSyncedStateReader(
  options: DataDirOptions,
  scope: Pick<Scope, 'defer'>,
): KeyValue | undefined {
  return existsSync(dataFile(syncedStatePath(options)))
    ? openSyncedState(options, 'reader', scope)
    : undefined
}
