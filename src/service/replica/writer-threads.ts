/**
 * Starts the threads that write a replica's data directory: the applier, and the state sync thread if it has work.
 * A master starts them too, for its local store.
 */
import { MessageChannel, type MessagePort } from 'node:worker_threads'
import type { ApplierThreadData } from '#service/replica/workers/applier.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { spawnThread, type Thread, type ThreadSpec } from '#service/runtime/threads/worker.ts'
import { usesSnapshots } from '#service/snapshot/locations.ts'
import { wantsBackfill } from '#replica/backfill/options.ts'
import { hasImported, isStateSyncEnabled } from './synced-state.ts'

/** Starts the writer threads in parallel, without waiting for them. They stop with the scope. */
export function spawnWriterThreads(
  data: Pick<ApplierThreadData, 'options' | 'sharedStatus' | 'memory'>,
  { meter, scope }: Pick<Runtime, 'meter' | 'scope'>,
): { readonly applier: Thread; readonly stateSyncThread: Thread | undefined } {
  const { options } = data
  const spawnWriter = (
    spec: Omit<ThreadSpec, 'data'>,
    ports: Pick<ApplierThreadData, 'backfillPort' | 'historyPort' | 'stateSyncPort'>,
  ): Thread => {
    const meterPort = meter.connectThread()
    return spawnThread(scope, {
      ...spec,
      data: { ...data, meterPort, ...ports } satisfies ApplierThreadData,
      transfer: [meterPort, ...Object.values(ports)].filter((port) => port !== undefined),
    })
  }

  // The state sync thread is needed to download state, to seal its history, to fetch old blocks, or to serve old blocks to other
  // replicas. A replica serves them if it finds members by gossip (`found`), did not start from a genesis
  // file, and is not a master's local store.
  const servesBlocks =
    options.found !== undefined && options.genesisPath === undefined && !options.isLocalStore
  const needsStateSyncThread =
    downloadsState(options) || wantsBackfill(options) || servesBlocks || sealsHistory(options)
  const backfill = needsStateSyncThread ? new MessageChannel() : undefined
  const history = sealsHistory(options) ? new MessageChannel() : undefined
  const stateSyncThread =
    backfill &&
    spawnWriter(
      { name: 'state-sync', entry: new URL('./workers/state-sync.ts', import.meta.url) },
      { backfillPort: backfill.port1, historyPort: history?.port1 },
    )

  const applier = spawnWriter(
    { name: 'applier', entry: new URL('./workers/applier.ts', import.meta.url) },
    {
      backfillPort: backfill?.port2,
      historyPort: history?.port2,
      stateSyncPort: stateSyncThread && syncsState(options) ? portTo(stateSyncThread) : undefined,
    },
  )
  return { applier, stateSyncThread }
}

/** Checks whether the store's state history belongs to the cluster, and so is sealed and copied. */
export function sealsHistory({ serve, isOnDemand, isLocalStore }: ApplierThreadData['options']): boolean {
  return serve !== 'index' && !isOnDemand && !isLocalStore
}

/** Checks whether the state sync thread has state or a snapshot to download. */
export function downloadsState(options: ApplierThreadData['options']): boolean {
  return syncsState(options) || (usesSnapshots(options) && !options.isOnDemand)
}

/**
 * Checks whether the replica gets the full state through state sync: from a node, from another replica, which
 * gossip may discover (`found.state`), or from a dump that `drover state import` has read.
 */
function syncsState(options: ApplierThreadData['options']): boolean {
  if (options.isOnDemand) return false
  return isStateSyncEnabled(options) || options.found?.state !== undefined || hasImported(options)
}

/** Creates a channel to `thread`, and returns the end for a new thread that will send it requests. */
export function portTo(thread: Thread): MessagePort {
  const { port1, port2 } = new MessageChannel()
  thread.send({ kind: 'addRpcThread', port: port1 }, [port1])
  return port2
}
