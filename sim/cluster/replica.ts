/**
 * Runs a production replica as a simulated process: the applier and the RPC threads, connected by message
 * ports, with a store that survives restarts.
 */
import type { Genesis } from '#ethereum/chain/fork/genesis.ts'
import type { Prng } from '#base/lib/prng.ts'
import { openScope } from '#base/lib/scope.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { createRpcThreadMux } from '#replica/rpc/server/rpc-thread-mux.ts'
import {
  SHARED_STATUS_BYTES,
  createSharedStatus,
  describeReplica,
  replicaNotReadyReason,
} from '#store/progress/shared-status.ts'
import { runApplier } from '#replica/replica.ts'
import { startRpcService } from '#replica/rpc/server/rpc-service.ts'
import { mailboxPair } from '#sim/net/mailbox.ts'
import type { Network } from '#sim/net/network.ts'
import { createFeedConnector } from '#sim/net/feed-client.ts'
import { createTransport } from '#sim/net/transport.ts'
import type { StoreDisk, StoreFaults } from '#sim/storage/key-value.ts'
import { noCompression } from '#sim/storage/no-compression.ts'
import { noopMeter } from '#sim/world/meter.ts'
import type { Program } from '#sim/world/incarnation.ts'
import { openStore } from '#store/open-store.ts'
import { EAGER_MERGES } from '#store/testing/eager-merges.ts'
import { threadAddress } from '#base/io/net/transport.ts'
import type { LocalReplica } from '#cluster/link/local.ts'
import type { ChannelMessage } from '#base/io/channel.ts'
import { FEED, linkAddress, SECRET } from './addresses.ts'
import { startStateFetch } from './state-fetch.ts'
import { aborted } from '#base/lib/abort.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'
import { type Corruption, corruptingTransport } from './faulty-replica.ts'
import type { MemberHealth } from './health.ts'

export interface ReplicaDeps {
  /** True if the store maintains a state trie. */
  readonly trie: boolean
  /** Number of RPC threads. */
  readonly streams: number
  readonly horizonBlocks: number
  /** Undefined on an attached feed, which starts at a block of a running node. */
  readonly genesis: Genesis | undefined
  /** Base store for state fetched on demand. */
  readonly base: StoreDisk
  readonly masters: readonly string[]
  readonly network: Network
  readonly disk: StoreDisk
  readonly faults: StoreFaults
  readonly random: Prng
  /** Each incarnation registers here, under the name of its process. */
  readonly health: Map<string, MemberHealth>
  readonly corruption: Corruption
  /** For each running RPC thread, the function with which a gateway in that thread finds it. */
  readonly locals: (() => LocalReplica | undefined)[]
}

/** Small enough that some reorgs need several transactions. */
const COMMIT_ROWS_MAX = 60
const SUSPENDED_MS = 5
const CALL_GAS_MAX = 1_000_000
const CALL_TIME_MAX_MS = 1_000
/** Small enough that entries are evicted. */
const CACHE_BYTES = 64 * 1024
const BODY_BYTES_MAX = 64 * 1024
const CALLER_REQUESTS_MAX = 64

export function replicaProgram(deps: ReplicaDeps): Program {
  const { genesis, network } = deps
  return async (incarnation) => {
    const { clock, log } = incarnation
    const id = incarnation.name
    const scope = openScope(id)
    const transport = createTransport(incarnation, network)
    const kv = deps.disk.open(incarnation, deps.faults, deps.random)
    const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
    deps.health.set(id, {
      describe: () => describeReplica(sharedStatus, { draining: false }),
      isReady: () => replicaNotReadyReason(sharedStatus, { draining: false, opened: true }) === undefined,
    })
    const rpcThreads = createRpcThreadMux()
    const stateFetch =
      genesis === undefined
        ? startStateFetch(incarnation, { ...deps, disk: deps.base, signal: scope.signal })
        : undefined
    scope.spawn('follow the feed', (signal) =>
      runApplier(
        {
          ...REPLICA_DEFAULTS,
          horizon: { kind: 'blocks', blocks: deps.horizonBlocks },
          staleAfterMs: 300_000,
          verify: 'strict',
          commitRowsMax: COMMIT_ROWS_MAX,
        },
        {
          store: openStore(kv, { compress: noCompression, trie: deps.trie, policy: EAGER_MERGES }),
          sharedStatus,
          compress: noCompression,
          clock,
          log,
          metrics: createApplierMetrics(noopMeter),
          genesis,
          openLog: createFeedConnector(FEED, 'replica', { incarnation, network }),
          rpcThreads: rpcThreads.all,
        },
        signal,
      ),
    )
    const serve = (thread: number): ReturnType<typeof startRpcService> => {
      const [applierEnd, rpcEnd] = mailboxPair<ChannelMessage>(incarnation)
      rpcThreads.add(applierEnd)
      return startRpcService(
        {
          ...REPLICA_DEFAULTS,
          id,
          link: threadAddress(linkAddress(id), thread),
          streams: deps.streams,
          clientVersion: 'drover/simulated',
          secret: SECRET,
          callGasMax: CALL_GAS_MAX,
          callTimeMaxMs: CALL_TIME_MAX_MS,
          cacheBytes: CACHE_BYTES,
          bodyBytesMax: BODY_BYTES_MAX,
          callerRequestsMax: CALLER_REQUESTS_MAX,
          requestTimeMaxMs: 30_000,
        },
        {
          openStore: () => openStore(kv, { compress: noCompression, base: stateFetch?.base }),
          config: genesis?.config,
          missed: stateFetch?.connect(),
          sharedStatus,
          applier: rpcEnd,
          // Virtual time stands still during a call. Suspend it wherever it can be, for long enough to miss a commit.
          sliceMs: 0,
          nextTurn: (run) => clock.after(SUSPENDED_MS, run),
          transport: corruptingTransport(transport, deps.corruption),
          clock,
          random: incarnation.random,
          log,
          meter: noopMeter,
        },
        scope,
      )
    }
    for (let thread = 0; thread < deps.streams; thread++) {
      const service = await serve(thread)
      deps.locals[thread] = () => (incarnation.isAlive() ? service.local() : undefined)
    }
    await Promise.race([aborted(incarnation.signal), scope.failed])
    await scope.close()
  }
}
