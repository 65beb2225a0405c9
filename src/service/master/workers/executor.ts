/**
 * Entry file of a master's executor thread. It executes blocks on the local store, or on state that is sent
 * with each block.
 */
import { type MessagePort, workerData } from 'node:worker_threads'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { loggerFor, type LogSettings } from '#service/runtime/output/logging.ts'
import { createSenderThread } from '#service/master/sender-thread.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { createThreadMeter } from '#base/telemetry/node/process-meter.ts'
import { createExecutor } from '#master/execute/executor.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import type { MasterOptions } from '#master/options.ts'
import { localStorePath } from '#service/master/local-store-path.ts'
import { storeOpener } from '#service/replica/reader-store.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'
import type { RepositoryOptions } from '#cluster/snapshot/options.ts'
import { runThread } from '#service/runtime/threads/worker-entry.ts'
import type { ChannelMailbox } from '#base/io/channel.ts'

export interface ExecutorThreadData {
  readonly options: MasterOptions & RepositoryOptions & LogSettings
  readonly follower: MessagePort
  readonly meterPort: MessagePort
}

const { options, follower, meterPort } = workerData as ExecutorThreadData

await runThread('executor', async ({ scope }) => {
  installPrebuiltWasm()
  // Close the message port with the scope, because an open port would keep the thread alive.
  scope.defer(() => follower.close())

  const mailbox: ChannelMailbox = createMailbox(follower)
  const log = loggerFor(options.id, options)
  createExecutor(mailbox, {
    compress: createZstd(),
    clock: createClock(),
    log,
    metrics: createMasterMetrics(createThreadMeter(meterPort, 'executor', scope)),
    recoverAhead: createSenderThread(log, scope),
    openStore: localStoreOpener(scope),
  })
})

/** Returns a function that opens the local store for reading. The last one opened is closed with `scope`. */
function localStoreOpener(scope: Scope) {
  const location = { dataPath: localStorePath(options), snapshots: options.snapshots }
  let storeScope: Scope | undefined
  // Ignore an error while closing, because the store is then being replaced anyway.
  const close = async (): Promise<void> => storeScope?.close().catch(() => {})
  scope.defer(close)

  return () => {
    storeScope = openScope('local store')
    try {
      const store = storeOpener(location, { hasBase: false }, storeScope)()
      return { store, close: () => void close() }
    } catch (error) {
      void close()
      throw error
    }
  }
}
