/** The options and the outside dependencies with which a master is created. Neither changes while it runs. */
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Random } from '#base/io/random.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import type { Disk } from '#base/io/storage/disk.ts'
import type { ChainSource } from './chain/chain-source.ts'
import type { ExecutionClient } from './client/client.ts'
import type { EngineClient } from './client/engine-client.ts'
import type { ExecutorClient } from './execute/messages.ts'
import type { PortableSettings } from './listing/policy.ts'
import type { MasterMetrics } from './metrics.ts'
import type { MasterOptions } from './options.ts'

export interface FollowerOptions extends MasterOptions {
  /**
   * A 32-bit number that identifies the locked data directory, by which a master recognises the feed records
   * of its earlier runs.
   */
  readonly datadirKey?: number
  /** The cluster id. Defaults to the feed's, or to a random one for an empty feed. */
  readonly cluster: string | undefined
  /** The number of the generation, if this master creates the feed. Defaults to 1. */
  readonly generation?: number
  /** The schema of the records if this master creates the feed. Defaults to the newest. */
  readonly schema?: number
  /** The format of `trace_*` if this master creates the feed. Defaults to that of its node. */
  readonly traceFormat?: TraceFormat | undefined
  /** The longest interval between heartbeats, the feed records in which a master reports that it is alive. */
  readonly heartbeatMs: number
  /** Identifies the node. All masters of one node share it, and it differs between nodes. */
  readonly clientId: string
  /**
   * Set if the master goes on forwarding calls to its node for a while when it can no longer publish blocks
   * (pipeline-failure.ts).
   */
  readonly outlivesPipeline?: boolean
  /** Maximum frame bytes per record. Defaults to the wire format's limit. */
  readonly partBytesMax?: number
  /**
   * How long to wait for another master to fill a gap. Simulations set it in place of the limit
   * `gapFillTimeoutMs`.
   */
  readonly peerFillWaitMs?: number
  /** The most accounts and slots in one frame that heals a gap. Only the simulation lowers it. */
  readonly healLeavesMax?: number
  /** Peers the node with those of the other masters. If undefined, peering is left to the operator. */
  readonly peering?: PeeringOptions | undefined
}

export interface PeeringOptions {
  /** The host at which the master reaches the node. Used if the node reports only a loopback address. */
  readonly clientHost: string
}

export interface FollowerDeps {
  readonly client: ExecutionClient
  /** Sends requests to the executor, the thread that runs the EVM. */
  readonly executor: ExecutorClient
  /** Rejects if the executor's thread fails. */
  readonly executorFailed?: Promise<void>
  /** Identifies the node's chain, by calling `identifyChain` of `chain/`. */
  readonly identifyChain: (signal: AbortSignal) => Promise<ChainSource>
  /** The node's Engine API, if the master may send it blocks from the feed. */
  readonly engine?: EngineClient | undefined
  /** Opens the feed of a chain. */
  readonly openLog: (chainId: bigint) => Promise<RecordLog>
  /**
   * The directory for checkpoints, the saved copies of what the master has read from the feed. Without one,
   * each start reads the feed from its first record.
   */
  readonly folder?: Disk | undefined
  /** Without these, portable calls are off. */
  readonly portable?: PortableSettings
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly metrics: MasterMetrics
}
