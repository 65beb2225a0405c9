/**
 * Opens two directories in a replica's data directory. `synced-state` holds the full state from before the
 * feed began. `state-import` receives a dump, an export of reth's state tables, from `drover state import`.
 */
import { existsSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { floorOf, type FloorOptions } from '#base/io/storage/disk-floor.ts'
import { dataFile } from '#store/lmdb/data-file.ts'
import { openRefillable } from '#service/repair/open-refillable.ts'
import type { Scope } from '#base/lib/scope.ts'
import { type KeyValue, reading } from '#base/io/storage/key-value.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import type { VerifiedDump } from '#replica/state-sync/import/import-source.ts'
import { type StateSyncOptions, syncsFromNode } from '#replica/state-sync/options.ts'
import { checkEnodes, checkRethDatadir } from '#service/options/roles/replica.ts'
import { readSyncMarker } from '#store/base-state/sync-marker.ts'

type DataDirOptions = Pick<ReplicaOptions, 'dataPath'>

/** Returns the directory of the state that was synced, imported or restored. */
export function syncedStatePath({ dataPath }: DataDirOptions): string {
  return join(dataPath, 'synced-state')
}

/**
 * Returns the directories of an import. `drover state import` writes the dump to `staging`, and renames that
 * to `verified` once it matches a state root. The replica loads and removes `verified`. The parent directory
 * `root` remains, and makes the replica serve its state even without state sync options.
 */
export function importPaths({ dataPath }: DataDirOptions) {
  const root = join(dataPath, 'state-import')
  return { root, staging: join(root, 'staging'), verified: join(root, 'verified') }
}

/** Reports whether a dump is being imported into this data directory, or ever was. */
export function hasImported(options: DataDirOptions): boolean {
  return existsSync(importPaths(options).root)
}

/** Returns the handle with which state sync finds, opens and removes a verified dump. */
export function verifiedDump(options: DataDirOptions): VerifiedDump {
  const path = importPaths(options).verified
  return {
    exists: () => existsSync(dataFile(path)),
    open(signal) {
      signal.throwIfAborted()
      const kv = openRefillable({ path, mode: 'reader', durable: true })
      signal.addEventListener('abort', () => void kv.close(), { once: true })
      return kv
    },
    remove() {
      try {
        rmSync(path, { recursive: true, force: true })
      } catch (cause) {
        throw new Fault(
          'store/not-writable',
          `cannot remove ${path}: ${messageOf(cause)}; remove it by hand`,
          { path },
          { cause },
        )
      }
    },
  }
}

/**
 * Validates the state sync options, and returns whether they enable state sync.
 *
 * @throws Fault options/invalid, peer/address
 */
export function isStateSyncEnabled(options: StateSyncOptions & ReplicaOptions): boolean {
  const { stateMode, stateSyncEnodes, rethDataPath, stateFrom, masters } = options
  const usesNode = syncsFromNode(options)
  checkEnodes(options)
  checkRethDatadir(options)

  if (usesNode && stateSyncEnodes.length === 0 && rethDataPath === undefined && masters.length === 0)
    throw new Fault(
      'options/invalid',
      `--state ${stateMode} needs to reach a node: add --masters or --state-sync-enode`,
    )

  return usesNode || stateFrom.length > 0
}

/**
 * Opens the database of synced state until the scope closes. It is durable because a sync takes hours, and OS
 * read-ahead is off because its keys are hashes.
 *
 * @throws Fault state-sync/format, and the faults of `openLmdb`
 */
export function openSyncedState(
  options: DataDirOptions & Partial<FloorOptions>,
  mode: 'writer' | 'reader',
  scope: Pick<Scope, 'defer'>,
): KeyValue {
  const path = syncedStatePath(options)
  const kv = openRefillable({
    path,
    mode,
    durable: true,
    access: 'random',
    floorBytes: floorOf('stateCopy', options),
  })
  scope.defer(() => kv.close())

  // Read the row that records the progress of state sync, only because that throws if the database has an
  // unsupported format.
  reading(kv, readSyncMarker)
  return kv
}

/**
 * Opens the synced state read-only, even if state sync is no longer enabled. In a replica, the state sync
 * thread, which writes this database, must open it first.
 *
 * @returns undefined if the database does not exist
 */
export function openSyncedStateReader(
  options: DataDirOptions,
  scope: Pick<Scope, 'defer'>,
): KeyValue | undefined {
  if (!existsSync(dataFile(syncedStatePath(options)))) return undefined
  return openSyncedState(options, 'reader', scope)
}
