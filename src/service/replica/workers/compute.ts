/**
 * Entry file of a replica's compute thread. It runs heavy calls one at a time, at a lower priority than the
 * RPC threads.
 */
import { type MessagePort, workerData } from 'node:worker_threads'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { type GenesisSettings, genesisSource } from '#service/runtime/genesis-file.ts'
import { loggerFor, type LogSettings } from '#service/runtime/output/logging.ts'
import { openSpools } from '#service/runtime/datadir/spools.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { dropInstances, nativeEvmBytes } from '#ethereum/revm/evm.ts'
import { releaseWhenIdle, threadUsage } from '#base/io/node/memory/idle-release.ts'
import { collectGarbage, createThreadMemoryCheck } from '#base/io/node/memory/memory.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { createThreadMeter } from '#base/telemetry/node/process-meter.ts'
import { createSharedStatus } from '#store/progress/shared-status.ts'
import {
  type ComputeJobResult,
  type ComputeJob,
  createCancelFlag,
} from '#replica/rpc/compute/compute-messages.ts'
import { startComputeWorker } from '#replica/rpc/compute/compute-worker.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import { Evidence } from '#replica/rpc/portable/evidence.ts'
import { runThread } from '#service/runtime/threads/worker-entry.ts'
import { lowerOwnPriority } from '#base/io/node/thread/priority.ts'
import type { RepositoryOptions } from '#cluster/snapshot/options.ts'
import { storeOpener } from '#service/replica/reader-store.ts'

export interface ComputeThreadData {
  readonly options: ReplicaOptions & GenesisSettings & RepositoryOptions & LogSettings
  readonly clientVersion: string
  readonly sharedStatus: SharedArrayBuffer
  readonly meterPort: MessagePort
  /**
   * The flag with which the compute queue, which assigns calls from the main thread, cancels the running
   * call.
   */
  readonly cancelled: SharedArrayBuffer
  readonly queue: MessagePort
  /** Reports missing state keys to the main thread, which fetches them. Undefined without masters. */
  readonly missingKeysPort: MessagePort | undefined
  /** Port to the main thread, which gathers the node's confirmations of portable calls. */
  readonly evidencePort: MessagePort
}

const data = workerData as ComputeThreadData
const { options, queue } = data

await runThread('compute', async ({ scope }) => {
  // Lower the priority only after startup, which the whole replica waits for.
  setImmediate(lowerOwnPriority)
  installPrebuiltWasm()

  // Close the message ports with the scope, because open ports would keep the thread alive.
  scope.defer(() => {
    queue.close()
    data.missingKeysPort?.close()
    data.evidencePort.close()
  })

  // While the thread is idle, free the memory and caches of its EVM instances if they have grown much.
  const clock = createClock()
  const release = (): void => {
    dropInstances()
    collectGarbage()
  }
  const use = () => threadUsage(nativeEvmBytes())
  scope.spawn('release memory', (signal) => releaseWhenIdle({ use, release, clock }, signal))

  const openStore = storeOpener(options, { hasBase: data.missingKeysPort !== undefined }, scope)
  startComputeWorker(
    { ...options, clientVersion: data.clientVersion },
    {
      missed: data.missingKeysPort && ((keys) => data.missingKeysPort?.postMessage(keys)),
      evidence: new Evidence(createMailbox(data.evidencePort), { clock, random: createRandom() }),
      openStore,
      spools: openSpools(options),
      hasFreeMemory: createThreadMemoryCheck(options.memoryMaxBytes),
      sharedStatus: createSharedStatus(data.sharedStatus),
      config: genesisSource(options)?.config,
      clock,
      log: loggerFor(options.id, options),
      meter: createThreadMeter(data.meterPort, 'compute', scope),
      cancelled: createCancelFlag(data.cancelled),
      queue: createMailbox<ComputeJobResult, ComputeJob>(queue),
    },
  )
})
