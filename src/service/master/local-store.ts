/**
 * Hosts a master's local store. Its directory is a replica's data directory, and a replica's applier and
 * state sync threads write it. The same code as in a replica therefore fills it, checks it against the state
 * root, repairs it and keeps it in sync with the feed.
 */
import { existsSync, globSync, lstatSync, renameSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { createPeerBroadcaster } from '#service/gossip/discovered-peers.ts'
import type { MasterMember } from '#service/gossip/master.ts'
import type { ApplierThreadData } from '#service/replica/workers/applier.ts'
import { isStateSyncEnabled } from '#service/replica/synced-state.ts'
import { spawnWriterThreads } from '#service/replica/writer-threads.ts'
import type { FeedSettings } from '#service/runtime/feed.ts'
import type { LogSettings } from '#service/runtime/output/logging.ts'
import { resolveOptions } from '#service/options/parse.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { lockLocalChunks, usesSnapshots } from '#service/snapshot/locations.ts'
import { Fault } from '#base/lib/fault.ts'
import { claimedBytes, freeDiskBytes } from '#base/io/node/disk/free-space.ts'
import { floorOf } from '#base/io/storage/disk-floor.ts'
import type { OptionValues } from '#base/lib/options.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'
import { createProcessMemory } from '#base/io/node/memory/memory.ts'
import { SHARED_MEMORY_BYTES, shareMemory } from '#base/io/node/memory/shared.ts'
import type { MasterOptions } from '#master/options.ts'
import type { LocalStoreHost, RunningStore } from '#master/prove/local-store.ts'
import { estimateStore } from '#store/size-estimate.ts'
import { replicaOptions } from '#replica/rpc/options.ts'
import { stateSyncOptions, syncsFromReplicas } from '#replica/state-sync/options.ts'
import { backfillOptions } from '#replica/backfill/options.ts'
import { SHORTEST_WINDOW } from '#replica/sync/follow/state-history.ts'
import { baseOptions, type RepositoryOptions } from '#cluster/snapshot/options.ts'
import { createSharedStatus, SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import { createProcessMeter } from '#base/telemetry/node/process-meter.ts'
import { localStorePath } from './local-store-path.ts'
import type { localStoreOptions } from '#service/options/roles/master.ts'
import type { GenesisSettings } from '#service/runtime/genesis-file.ts'
import { convertStores } from '#service/repair/convert-stores.ts'
import { damageIn, startRepair } from '#service/repair/repair.ts'
import { waitForTick } from '#base/io/ticks.ts'
import type { Clock } from '#base/io/clock.ts'

/**
 * The disk space that must remain free beside a new store, as a share of the store's size. The node's
 * database grows while the store is filled.
 */
const HEADROOM = 0.25
/**
 * The interval at which the store's threads receive the discovered members and the process's memory usage.
 */
const REFRESH_INTERVAL_MS = 1_000
/** Matches the condition codes of a replica that keep its state from being copied or proven. */
const OBSTACLES = /^(state-sync|snapshot|trie|store)\//
/** Unit of `blocks` in the result of stat. */
const BLOCK_BYTES = 512

type Settings = MasterOptions &
  OptionValues<typeof localStoreOptions> &
  RepositoryOptions &
  FeedSettings &
  GenesisSettings &
  LogSettings

/**
 * Creates the host of the local store, through which the master starts the store, deletes it, and checks
 * whether it has a source and enough disk space. Returns undefined with `--local-proving off`.
 *
 * @throws Fault options/invalid, peer/address
 */
export function createLocalStoreHost(
  settings: Settings,
  { member, ownAddress }: { readonly member: MasterMember; readonly ownAddress: () => string },
  runtime: Runtime,
): LocalStoreHost | undefined {
  const options = { ...threadOptions(settings), masters: [ownAddress()] }
  const path = localStorePath(settings)
  const hasNamedSource = isStateSyncEnabled(options) || options.snapshots.length > 0
  if (settings.localProving === 'off') return undefined

  const exists = (): boolean => settings.genesisPath !== undefined || existsSync(path)

  // Finish a removal that was interrupted when an earlier process was killed.
  const discarded = `${path}.deleted`
  runtime.scope.spawn('finish deleting a local store', () => removeDirectory(discarded).catch(() => {}))

  return {
    exists,
    isMarkedDamaged: () => damageIn(options) !== undefined,
    hasSource: () => hasNamedSource || (syncsFromReplicas(options) && member.hasStateSource()),
    mayBeFilled: hasNamedSource || (syncsFromReplicas(options) && member.expectsMembers) || exists(),
    // Each kind of writer must stop at its own share of `--min-free-disk`, its floor.
    spareBytes: (writer) => freeDiskBytes(path) - floorOf(writer, settings),
    // Add the space that other copies of the state on this volume have claimed, but not yet written.
    requiredBytes: ({ genesisHash }) =>
      (1 + HEADROOM) * estimateStore(genesisHash).bytes + claimedBytes(path),
    start: ({ chainId }) =>
      startStore({ ...options, masters: [ownAddress()], chain: String(chainId) }, member, runtime),
    async remove() {
      const bytes = bytesIn(path)
      await removeDirectory(discarded)

      // Rename the directory before deleting it, so that a killed process does not leave a partial store.
      renameSync(path, discarded)
      await removeDirectory(discarded)
      return bytes
    },
  }
}

/** Returns the options of a replica that keeps only the state, with its trie. */
function threadOptions(settings: Settings): ApplierThreadData['options'] {
  const table = { ...replicaOptions, ...stateSyncOptions, ...baseOptions, ...backfillOptions }
  const defaults = resolveOptions(table, { args: [], environment: {} }).values

  // Keep as little state history as possible, except with `--engine`. A catch-up through the Engine API
  // executes the blocks that the node lacks, which needs a replica's usual state history.
  const horizon = settings.engineUrl === undefined ? SHORTEST_WINDOW : defaults.horizon

  return {
    ...defaults,
    ...settings,
    id: `${settings.id}/store`,
    dataPath: localStorePath(settings),
    horizon,
    givenRetention: { stateHistory: horizon, blockHistory: SHORTEST_WINDOW, trie: true },
    serve: 'state',
    trie: true,
    isLocalStore: true,
    found: undefined,
  }
}

/** Starts the threads that fill and update the store, and returns a handle with which to poll and stop them. */
function startStore(
  configured: ApplierThreadData['options'],
  member: MasterMember,
  { clock, log, scope: processScope }: Runtime,
): RunningStore {
  const scope = openScope('local store')
  // Give the store a separate meter, which is not exported, because a replica's metrics would make dashboards
  // and alerts mistake this master for a replica.
  const meter = createProcessMeter({ clock, log, scope })
  const buffer = new SharedArrayBuffer(SHARED_STATUS_BYTES)
  const status = createSharedStatus(buffer)

  // A store that starts at genesis needs no state from other members, so it is always full.
  const needsCopy = configured.genesisPath === undefined
  const filledShare = (): number =>
    needsCopy ? (meter.threadTotal('drover_replica_state_sync_progress_ratio') ?? 0) : 1
  /**
   * Returns the progress of state sync, or undefined while the store needs no state from a replica. It needs
   * none before it has caught up with the feed, once it is full, or if its base state is a snapshot
   * (`baseProgress`).
   */
  const syncProgress = (): number | undefined => {
    const needsState = status.isReady() && filledShare() < 1 && !status.baseProgress()
    return needsState ? filledShare() : undefined
  }

  let hasStarted = false
  scope.spawn('start threads', async () => {
    // Discover the members that can fill the store, and keep the threads' list of them current.
    const found = needsCopy ? member.findSources(configured, syncProgress, scope) : undefined
    const broadcast = createPeerBroadcaster(scope)
    if (found) refreshPeriodically(clock, () => broadcast(found()), scope)
    const options = { ...configured, found: found?.() }

    const needsChunks = options.snapshots.length > 0 || options.found?.snapshots || usesSnapshots(options)
    if (needsChunks) lockLocalChunks(options, scope)

    const onDamage = (reason: string): never => {
      throw new Fault('store/damaged', reason)
    }
    await convertStores(options, log, scope.signal)
    startRepair(options, { clock, log, meter, scope, status, onDamage })

    const data = { options, sharedStatus: buffer, memory: watchMemory(clock, scope) }
    const { applier, stateSyncThread } = spawnWriterThreads(data, { meter, scope })
    await Promise.all([applier.started, stateSyncThread?.started])
    hasStarted = true
  })

  return {
    poll() {
      scope.signal.throwIfAborted()

      const conditions = status.conditions()
      if (conditions.includes('replica/wrong-state'))
        throw new Fault(
          'replica/wrong-state',
          'no copy of the state matches the state root: if this recurs, give this master a correct source and restart it',
        )

      return {
        isOpen: hasStarted && status.sequence() > 0,
        isCaughtUp: status.isReady(),
        isHalted: conditions.includes('replica/bad-frame'),
        isAheadOfFeed: conditions.includes('feed/truncated'),
        rejoin: status.rejoinProgress(),
        problem: conditions.find((code) => OBSTACLES.test(code)),
        filled: filledShare(),
        // Only changes of this sum matter. It rises with each feed record processed, and with each commit.
        progress: status.applied() + status.sequence(),
      }
    },
    stop() {
      // Ignore the error with which the scope failed, because `poll` has already thrown it.
      const closed = scope.close().catch(() => {})
      // Make the process's shutdown wait for the threads. If one is blocked, the shutdown times out and kills the
      // process, whereas `process.exit` would wait for that thread for ever.
      processScope.spawn('stop the local store', () => closed)
      return closed
    },
  }
}

/** Returns shared memory that holds the process's memory usage, and is refreshed until the scope closes. */
function watchMemory(clock: Clock, scope: Scope): SharedArrayBuffer {
  const shared = new SharedArrayBuffer(SHARED_MEMORY_BYTES)
  const memory = createProcessMemory({ maxBytes: undefined })
  shareMemory(memory, shared)
  refreshPeriodically(clock, () => shareMemory(memory, shared), scope)
  return shared
}

/** Runs `task` every `REFRESH_INTERVAL_MS`, until the scope closes. */
function refreshPeriodically(clock: Clock, task: () => void, scope: Scope): void {
  scope.spawn('refresh the local store', async (signal) => {
    for (;;) {
      await waitForTick(clock, REFRESH_INTERVAL_MS, signal)
      task()
    }
  })
}

/** Returns the disk space that the files in a directory occupy. */
function bytesIn(path: string): number {
  return globSync('**', { cwd: path }).reduce(
    (sum, name) => sum + BLOCK_BYTES * lstatSync(join(path, name)).blocks,
    0,
  )
}

function removeDirectory(path: string): Promise<void> {
  return rm(path, { recursive: true, force: true })
}
