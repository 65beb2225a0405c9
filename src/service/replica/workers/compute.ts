/**
 * Entry file of a replica's compute thread. It runs heavy calls one at a time, at a lower priority than the
 * RPC threads.
 */
import { type MessagePort, workerData } from 'node:worker_threads'
import { installCommittedWasm } from '#runtime/wasm.ts'
import { type GenesisSettings, genesisSource } from '#runtime/genesis-file.ts'
import { loggerFor, type LogSettings } from '#runtime/logging.ts'
import { openSpools } from '#runtime/spools.ts'
import { createClock } from '#io/node/clock/clock.ts'
import { dropInstances, nativeEvmBytes } from '#wasm/evm.ts'
import { releaseWhenIdle, threadUsage } from '#io/node/memory/idle-release.ts'
import { collectGarbage, createThreadRoomCheck } from '#io/node/memory/memory.ts'
import { createRandom } from '#io/node/random/random.ts'
import { createMailbox } from '#io/node/thread/mailbox.ts'
import { createThreadMeter } from '#telemetry/node/process-meter.ts'
import { createSharedStatus } from '#store/progress/shared-status.ts'
import {
  type ComputeJobResult,
  type ComputeJob,
  createCancelFlag,
} from '#replica/rpc/compute/compute-messages.ts'
import { startComputeWorker } from '#replica/rpc/compute/compute-worker.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import { Evidence } from '#replica/rpc/portable/evidence.ts'
import { runThread } from '#runtime/worker-entry.ts'
import { lowerOwnPriority } from '#io/node/thread/priority.ts'
import type { RepositoryOptions } from '#snapshot/options.ts'
import { storeOpener } from '#service/replica/reader-store.ts'

export interface ComputeThreadData {
  readonly options: ReplicaOptions & GenesisSettings & RepositoryOptions & LogSettings
  readonly clientVersion: string
  readonly sharedStatus: SharedArrayBuffer
  readonly meterPort: MessagePort
  readonly cancelled: SharedArrayBuffer
  readonly queue: MessagePort
  /** Reports missing state keys to the main thread, which fetches them. Undefined without masters. */
  readonly missingKeysPort: MessagePort | undefined
  /** Connects to the evidence for portable calls, which the main thread gathers. */
  readonly evidencePort: MessagePort
}

const data = workerData as ComputeThreadData
const { options, queue } = data

await runThread('compute', async ({ scope }) => {
  // Lower the priority only after startup, which the whole replica waits for.
  setImmediate(lowerOwnPriority)
  installCommittedWasm()
  // Open message ports would keep the thread alive.
  scope.defer(() => {
    queue.close()
    data.missingKeysPort?.close()
    data.evidencePort.close()
  })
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
      hasRoom: createThreadRoomCheck(options.memoryMaxBytes),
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
