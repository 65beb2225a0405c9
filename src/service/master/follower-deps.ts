/**
 * Builds the dependencies of a master's follower, which is the part that follows the node and publishes its
 * blocks. These are its options, the feed, the executor thread that executes blocks, the data directory and
 * the sources of state.
 *
 * The data directory holds the master's *checkpoint*: its saved view of the feed, with which a restart reads
 * only the newer records.
 */
import { MessageChannel } from 'node:worker_threads'
import type { Invocation } from '#service/cluster-file/machine.ts'
import { lockDirectory } from '#base/io/node/disk/directory-lock.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { floorOf } from '#base/io/storage/disk-floor.ts'
import { readOrDamaged } from '#base/io/storage/unreadable.ts'
import { openScope } from '#base/lib/scope.ts'
import { createExecutorClient } from '#master/execute/messages.ts'
import { masterLimits } from '#master/limits.ts'
import { HEARTBEAT_MS, type MasterOptions } from '#master/options.ts'
import { CHECKPOINT_FILE } from '#master/publish/checkpoint.ts'
import type { FollowerDeps, FollowerOptions } from '#master/deps.ts'
import { type ChainDeps, identifyChain } from '#master/chain/chain-source.ts'
import { createReplicaStateFetcher, createReplicaTrieReader } from '#master/prove/proofs/replica-state.ts'
import { WitnessPrefetcher } from '#master/prove/witness-prefetcher.ts'
import type { masterCommandOptions } from '#service/options/roles/master.ts'
import { clientHostOf, resolveClientId } from '#service/runtime/client-address.ts'
import {
  type FeedOpener,
  feedOpener,
  type FeedSettings,
  resolveCluster,
  resolveGeneration,
} from '#service/runtime/feed.ts'
import { directoryKey } from '#service/runtime/datadir/member-id.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { clearSpools, openWitnessSpools } from '#service/runtime/datadir/spools.ts'
import { startThread } from '#service/runtime/threads/worker.ts'
import type { createMasterMember } from '#service/gossip/master.ts'
import { restoreMaster } from '#service/snapshot/master.ts'
import type { NodeConnections } from './node-connections.ts'
import { previousSettings } from './previous-generation.ts'

type Values = Invocation<typeof masterCommandOptions>['values'] & { readonly id: string }

/** Derives the follower's options from those of the command. */
export function followerOptions(values: MasterOptions & FeedSettings): FollowerOptions {
  return {
    ...values,
    datadirKey: directoryKey(values.dataPath),
    cluster: resolveCluster(values),
    generation: resolveGeneration(values),
    ...previousSettings(values.dataPath, resolveGeneration(values)),
    // Go on forwarding calls for a while if the master can no longer publish.
    outlivesPipeline: true,
    heartbeatMs: HEARTBEAT_MS,
    clientId: resolveClientId(values),
    ...(values.peerClients && { peering: { clientHost: clientHostOf(values.clientUrl) } }),
  }
}

/**
 * Validates the feed's options, and returns a function that opens the feed. With `--snapshots`, the first
 * call of that function also restores the master's checkpoint from a snapshot, if the master needs one to
 * join the feed.
 */
export function masterFeedOpener(values: Values, runtime: Runtime): FollowerDeps['openLog'] {
  const openerFor = (chainId: bigint): FeedOpener =>
    feedOpener(values.feed, values, {
      chainId,
      mayCreate: true,
      role: 'master',
      peers: runtime.peers,
      warn: (message) => runtime.log.warn(message),
    })

  // Validate the feed's options now. The chain ID is a placeholder, because only the node may know the real one.
  openerFor(0n)

  let openLog: FeedOpener | undefined
  let isRestored = values.snapshots.length === 0
  return async (chainId) => {
    openLog ??= openerFor(chainId)
    if (!isRestored) await restoreMaster(values, openLog, runtime)
    isRestored = true
    return openLog()
  }
}

/**
 * Starts the executor thread, and returns its interface and a promise that rejects if it fails. The thread
 * has a scope of its own, so that its failure stops the publishing of blocks, but not the process.
 */
export async function startExecutor(options: Values, { meter, scope }: Runtime) {
  const { port1, port2: follower } = new MessageChannel()
  const executorScope = openScope('executor')
  scope.defer(() => executorScope.close())

  const meterPort = meter.connectThread()
  await startThread(executorScope, {
    name: 'executor',
    entry: new URL('./workers/executor.ts', import.meta.url),
    data: { options, follower, meterPort },
    transfer: [follower, meterPort],
  })
  scope.defer(() => port1.close())

  return { executor: createExecutorClient(createMailbox(port1)), executorFailed: executorScope.failed }
}

interface ChainInputs extends Pick<ChainDeps, 'genesis' | 'expected' | 'local'> {
  readonly node: NodeConnections
  readonly findStateServers: ReturnType<typeof createMasterMember>['findStateServers']
}

/**
 * Locks the data directory, and collects the sources of the state on which blocks are proven: the node, replicas and
 * the local store. Returns the directory for checkpoints, and a function that identifies the node's chain.
 */
export async function openSources(values: Values, inputs: ChainInputs, runtime: Runtime) {
  const { clock, log, secret, scope } = runtime
  const { node, genesis, expected, local, findStateServers } = inputs
  const { client, heavy = client } = node

  const folder = createDisk(values.dataPath, floorOf('metadata'))
  scope.defer(lockDirectory(values.dataPath, { code: 'store/locked', what: "master's data" }))
  clearSpools(values)
  const spools = openWitnessSpools(values, masterLimits.prefetchedWitnessBytesMax.value)

  const replicaOptions = { ...values, secret, findStateServers }
  const chainDeps: ChainDeps = {
    genesis,
    expected,
    local,
    heavy,
    bestEffortCalls: node.bestEffortCalls,
    engine: node.engine,
    peer: node.peer,
    notifications: node.notifications,
    workers: node.workers,
    prefetcher: new WitnessPrefetcher({ client, heavy, spools, clock, log }),
    fetchReplicaState: createReplicaStateFetcher(replicaOptions, runtime, scope.signal),
    readReplicaTrie: createReplicaTrieReader(replicaOptions, runtime, scope.signal),
    // A checkpoint file, even a damaged one, shows that this master has joined a feed before.
    isMember: (await readOrDamaged(folder, CHECKPOINT_FILE)) !== undefined,
    trustRulesAt: values.trustRulesAt,
    clock,
    log,
  }
  return { folder, identifyChain: (signal: AbortSignal) => identifyChain(client, chainDeps, signal) }
}
