/**
 * Entry file of a master's executor thread. It executes and verifies blocks against the master's own store,
 * or, if there is no genesis file, against its local store or the state that comes with them.
 */
import { join } from 'node:path'
import { type MessagePort, workerData } from 'node:worker_threads'
import { installCommittedWasm } from '#runtime/wasm.ts'
import { type GenesisSettings, genesisSource } from '#runtime/genesis-file.ts'
import { loggerFor, type LogSettings } from '#runtime/logging.ts'
import { PrefetchPool } from '#service/prefetch/prefetch-pool.ts'
import type { Logger } from '#io/logger.ts'
import { floorOf, type FloorOptions } from '#io/storage/disk-floor.ts'
import { createClock } from '#io/node/clock/clock.ts'
import { createZstd } from '#io/node/compress/zstd.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { createMailbox } from '#io/node/thread/mailbox.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import { createThreadMeter } from '#telemetry/node/process-meter.ts'
import { createExecutor } from '#master/execute/executor.ts'
import type { ExecutorReply, ExecutorRequest } from '#master/execute/messages.ts'
import { createStatelessExecutor } from '#master/execute/stateless-executor.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import type { MasterOptions } from '#master/options.ts'
import { openStore } from '#store/open-store.ts'
import { localStorePath } from '#service/master/local-store-path.ts'
import { storeOpener } from '#service/replica/reader-store.ts'
import { openScope, type Scope } from '#lib/scope.ts'
import type { RepositoryOptions } from '#snapshot/options.ts'
import { runThread } from '#runtime/worker-entry.ts'

export interface ExecutorThreadData {
  readonly options: Pick<MasterOptions, 'id' | 'dataPath' | 'trie'> &
    Partial<RepositoryOptions> &
    FloorOptions &
    GenesisSettings &
    LogSettings
  readonly follower: MessagePort
  /** Absent if the process serves no metrics. */
  readonly meterPort?: MessagePort
  /**
   * If false, a power loss may corrupt the store, which is then rebuilt. Killing the process is always safe.
   */
  readonly durable?: boolean
}

const MAINTAIN_EVERY_MS = 60_000

const { options, follower, meterPort, durable = true } = workerData as ExecutorThreadData

await runThread('executor', async ({ scope }) => {
  installCommittedWasm()
  // An open message port would keep the thread alive.
  scope.defer(() => follower.close())
  const mailbox = createMailbox<ExecutorReply, ExecutorRequest>(follower)
  const meter = meterPort ? createThreadMeter(meterPort, 'executor', scope) : createMeterRegistry()
  const deps = {
    compress: createZstd(),
    clock: createClock(),
    log: loggerFor(options.id, options),
    metrics: createMasterMetrics(meter),
  }
  const genesis = genesisSource(options)
  if (genesis === undefined) {
    createStatelessExecutor(mailbox, { ...deps, openStore: localStoreOpener(deps.log, scope) })
    return
  }
  const path = join(options.dataPath, 'store')
  const kv = openLmdb({
    path,
    mode: 'writer',
    durable,
    access: 'random',
    floorBytes: floorOf('blocks', options),
  })
  scope.defer(() => kv.close())
  const maintenance = setInterval(() => kv.maintain(), MAINTAIN_EVERY_MS)
  scope.defer(() => clearInterval(maintenance))
  const executor = createExecutor(mailbox, {
    ...deps,
    genesis,
    prefetch: new PrefetchPool({ dataPath: options.dataPath, snapshots: [] }, deps.log, scope).block,
    store: openStore(kv, { compress: deps.compress, trie: options.trie }),
  })
  scope.defer(() => executor.close())
})

/** Returns a function that opens the local store for reading. The last one opened is closed with `scope`. */
function localStoreOpener(log: Logger, scope: Scope) {
  const location = { dataPath: localStorePath(options), snapshots: options.snapshots ?? [] }
  let files: Scope | undefined
  // A store that cannot be closed is being replaced anyway.
  const close = async (): Promise<void> => files?.close().catch(() => {})
  scope.defer(close)
  return () => {
    files = openScope('local store')
    try {
      const store = storeOpener(location, { hasBase: false }, files)()
      return { store, prefetch: new PrefetchPool(location, log, files).block, close: () => void close() }
    } catch (error) {
      void close()
      throw error
    }
  }
}
