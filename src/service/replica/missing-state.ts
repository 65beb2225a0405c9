/**
 * Fetches missing state on demand, for a replica whose feed was attached to a running node and so lacks the
 * state from before the start block. Other threads report the keys that they lack, and the main thread
 * requests those keys from complete replicas or, if there are none, from masters. The main thread is the only
 * writer of the base store (`base` in the data directory), which caches the fetched values.
 */
import { join } from 'node:path'
import { MessageChannel, type MessagePort } from 'node:worker_threads'
import type { Runtime } from '#service/runtime/runtime.ts'
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import { freeDiskBytes } from '#base/io/node/disk/free-space.ts'
import { floorOf } from '#base/io/storage/disk-floor.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { openRefillable } from '#service/repair/open-refillable.ts'
import { KeySuppliers } from '#replica/rpc/state-fetch/key-suppliers.ts'
import type { MissingKeys } from '#replica/rpc/state-fetch/missing-keys.ts'
import { createStateFetcher, type ExecutionClientRpc } from '#replica/rpc/state-fetch/state-fetcher.ts'
import { createMasterClient } from '#replica/rpc/state-fetch/master-client.ts'
import type { FetchAccount, StateSupplier } from '#replica/rpc/state-fetch/state-need.ts'
import { createPeerSupplierFactory } from '#replica/rpc/state-fetch/peer-supplier.ts'
import { StatePeers } from '#replica/rpc/state-fetch/state-peers.ts'
import { callMember } from '#replica/state-sync/sources.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { createStateSupplierFactory } from '#replica/rpc/trace-state/state-supplier.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import { openBaseStore, openReadonlyBaseStore, type ReadonlyBaseStore } from '#store/base-state/base.ts'
import { createThreadMemoryCheck } from '#base/io/node/memory/memory.ts'

/** The size of the pooled buffers that hold responses from masters. */
const POOLED_BYTES_MAX = 4 * 1024 * 1024

export interface MissingStateFetcher {
  /** Creates a port on which one thread reports missing keys. That thread must close it. */
  connect(): MessagePort
  /** Creates the supplier with which one call fetches the state that it lacks, and waits for that state. */
  readonly supply: (account: FetchAccount) => StateSupplier
  /** Replaces the addresses of the complete replicas. They are undefined if this replica needs none. */
  setPeers(addresses: readonly string[] | undefined): void
}

/**
 * Opens the base store and starts fetching missing keys into it.
 *
 * @returns undefined if the replica has no source to fetch from. Gateways then forward each call that needs
 * missing state to a master.
 */
export function startMissingStateFetcher(
  replica: Pick<ReplicaOptions, 'id' | 'dataPath' | 'masters' | 'freeDiskBytesMin' | 'memoryMaxBytes'> &
    Partial<Pick<ReplicaOptions, 'genesisPath'>> & { readonly isOnDemand?: boolean },
  runtime: Runtime,
  {
    currentMasters,
    status,
  }: { readonly currentMasters: () => readonly string[]; readonly status: SharedStatus },
): MissingStateFetcher | undefined {
  const { clock, log, meter, scope } = runtime

  // An on-demand replica on a feed from genesis can fetch from complete replicas even if it has no masters.
  // It has none with a dev node, because such a node can change its state without a block, so its masters are
  // never a source of state.
  const hasPeers = replica.isOnDemand && replica.genesisPath !== undefined
  if (replica.masters.length === 0 && !hasPeers) return undefined

  const path = basePath(replica)
  const floorBytes = floorOf('fetchedState', replica)
  const kv = openRefillable({
    path,
    mode: 'writer',
    durable: false,
    isDisposable: true,
    access: 'random',
    floorBytes,
  })
  scope.defer(() => kv.close())

  const request = connectToMasters(replica, runtime, currentMasters)
  const kept = meter.counter(
    'drover_replica_state_keys_fetched_total',
    'State keys fetched on demand: accounts and storage slots that predate the feed, by source.',
    { source: ['replica', 'node'] },
  )
  const peerRequests = meter.counter(
    'drover_replica_state_peer_requests_total',
    'Requests to complete replicas: each fetches state keys that this replica lacks.',
  )

  const isDiskLow = (): boolean => freeDiskBytes(path) < floorBytes
  const base = openBaseStore(kv, replicaRpcLimits.fetchedStateBytesMax.value)
  const fetcher = createStateFetcher({
    base,
    // Send no request while the disk is low, because the fetched state could not be stored.
    request: async (...call) => (isDiskLow() ? undefined : request(...call)),
    log,
    kept,
  })
  const fromNode = createStateSupplierFactory({ request, fetcher, isDiskLow, clock })

  const connect = (address: string, signal: AbortSignal) =>
    callMember({ id: replica.id, secret: runtime.secret, address }, runtime, signal)
  const shared = { connect, clock, log, signal: scope.signal }
  const suppliers = new KeySuppliers({ ...shared, base, hasPeer: status.hasStatePeer })
  const peers = new StatePeers({
    ...shared,
    random: runtime.random,
    onSupplied: (address, stateId) => suppliers.supplied(address, stateId),
    onChange: status.setHasStatePeer,
    onRequest: () => peerRequests.add(1),
  })

  return {
    supply: createPeerSupplierFactory({ peers, fetcher, fromNode, isDiskLow, clock }),
    setPeers(addresses) {
      peers.update(addresses ?? [])
      suppliers.listed(addresses)
    },
    connect() {
      const { port1, port2 } = new MessageChannel()
      port1.on('message', (keys: MissingKeys) => {
        // Fetch the keys from the node only if no complete replica is available. If one is, the call requests the
        // keys from that replica itself.
        if (!peers.isAvailable) fetcher.enqueue(keys)
      })
      port1.unref()
      return port2
    },
  }
}

/** Creates a function that sends each call through one of the current masters. */
export function connectToMasters(
  replica: Pick<ReplicaOptions, 'id' | 'memoryMaxBytes'>,
  { clock, log, random, scope, secret, transport, peers }: Runtime,
  currentMasters: () => readonly string[],
): ExecutionClientRpc {
  const options = {
    name: replica.id,
    secret,
    usesCache: true,
    get masters() {
      return currentMasters()
    },
  }
  const hasFreeMemory = createThreadMemoryCheck(replica.memoryMaxBytes)
  const chunks = createBufferPool(POOLED_BYTES_MAX)

  return createMasterClient(options, {
    transport,
    peers,
    clock,
    random,
    log,
    hasFreeMemory,
    chunks,
    signal: scope.signal,
  })
}

/** Opens the base store read-only for a worker thread. The main thread must have opened it first. */
export function openBaseReader(
  replica: Pick<ReplicaOptions, 'dataPath'>,
  defer: (close: () => Promise<void>) => void,
): ReadonlyBaseStore {
  const kv = openRefillable({ path: basePath(replica), mode: 'reader', durable: false })
  defer(() => kv.close())
  return openReadonlyBaseStore(kv)
}

/** Returns the directory of the base store. */
export function basePath({ dataPath }: Pick<ReplicaOptions, 'dataPath'>): string {
  return join(dataPath, 'base')
}
