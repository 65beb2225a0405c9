/**
 * The follower's options and dependencies, and the `Session`: the mutable state that its loops share for the
 * lifetime of the master.
 */
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { ProverName } from '#master/prove/prover.ts'
import { hasFaultCode } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Random } from '#base/io/random.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import type { Disk } from '#base/io/storage/disk.ts'
import type { Phase } from '#cluster/feed/records/records.ts'
import { type ClientCareTracker, createClientCareTracker } from './client-care-status.ts'
import { AnnouncedHeads } from '#master/announced-heads.ts'
import { createNotify, type Notify } from '#base/lib/notify.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { ClientHead } from '#master/client/fetch.ts'
import type { EngineClient } from '#master/client/engine-client.ts'
import type { ExecutorClient } from '#master/execute/messages.ts'
import type { ProfileTracker } from '#master/profile/tracker.ts'
import type { ChainSource } from '#master/chain/chain-source.ts'
import { createMasterConditions, type MasterConditions, type MasterMetrics } from '#master/metrics.ts'
import type { StopReport, UntrustedRules } from '#cluster/link/codec/master-status.ts'
import type { RulesTracker } from '#master/rules/chain-config.ts'
import type { SettingsTracker } from '#master/profile/settings-tracker.ts'
import type { SharedFinality } from './shared-finality.ts'
import type { ClientChain } from '#ethereum/chain/block/client-chain.ts'
import type { MasterOptions } from '#master/options.ts'
import { RecentBlocks } from './recent-blocks.ts'

export interface FollowerOptions extends MasterOptions {
  /** A 32-bit number that identifies the locked data directory, by which a master recognises its earlier runs. */
  readonly datadirKey?: number
  /** The cluster id. Defaults to the feed's, or to a random one for an empty feed. */
  readonly cluster: string | undefined
  /** The generation to use if this master creates the feed. Defaults to 1. */
  readonly generation?: number
  /** The format of `trace_*` if this master creates the feed. Defaults to that of its node. */
  readonly traceFormat?: TraceFormat | undefined
  readonly heartbeatMs: number
  /** Identifies the node. All masters of one node share it, and it differs between nodes. */
  readonly clientId: string
  /** Set if the master goes on forwarding for a while when it can no longer publish (pipeline-failure.ts). */
  readonly outlivesPipeline?: boolean
  /** Maximum frame bytes per record. Defaults to the wire format's limit. */
  readonly partBytesMax?: number
  /** Overrides the limit of the same name, for simulations. */
  readonly peerFillWaitMs?: number
  /** Accounts and slots in one frame that heals a gap. Only the simulation lowers it. */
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
  readonly executor: ExecutorClient
  /** Rejects if the executor's thread fails. */
  readonly executorFailed?: Promise<void>
  /** Calls `identifyChain` for the node. */
  readonly identifyChain: (signal: AbortSignal) => Promise<ChainSource>
  /** The node's Engine API, if the master may send it blocks from the feed. */
  readonly engine?: EngineClient | undefined
  readonly openLog: (chainId: bigint) => Promise<RecordLog>
  /** The directory for checkpoints. Without one, each start reads the feed from its first record. */
  readonly folder?: Disk | undefined
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly metrics: MasterMetrics
}

export interface Session {
  readonly options: FollowerOptions
  readonly deps: FollowerDeps
  /** Notified when the node's head may have changed. */
  readonly headChanged: Notify
  readonly announced: AnnouncedHeads
  readonly clientCare: ClientCareTracker
  readonly conditions: MasterConditions
  /** Number of the cluster's head, once there is a connection to the feed. */
  clusterHead: () => number | undefined
  readonly recentBlocks?: RecentBlocks
  /** When the last feed record was received, including this master's own. */
  lastRecordAtMs: number
  /** Only `setPhase` changes it. */
  readonly phase: Phase
  /**
   * True while a maintenance lease is held or requested. Heartbeats then report `maintaining` instead of the
   * phase.
   */
  maintaining: boolean
  /** Returns whether this master is trying to heal a gap. */
  isHealing?: () => boolean
  /** See `ReadBack.isHoldingUp`. */
  isHoldingUp?: (own: BlockRef) => boolean
  /** Returns the source of the state on which blocks are executed, once it is chosen. */
  source?: () => ProverName
  /** The node's profile, once it has been probed. */
  profile?: ProfileTracker
  /** Present once the feed is open, except beside a dev node, which may revert any block. */
  finality?: SharedFinality
  /** The node's settings and fee suggestions. Those of a dev node are not followed. */
  settings?: SettingsTracker
  /** True for a dev node, which can change its state without a block (chain/dev-node.ts). */
  isDevNode: boolean
  /** The node's head as last seen. */
  clientHead?: BlockRef
  /** The node's head number from a poll after `clientHead`, which lags while a long branch is processed. */
  polledNumber?: number | undefined
  /** The node's chain at the last poll. */
  polledChain?: Pick<ClientChain, 'blocks' | 'blockTimeMs'> &
    Record<'safe' | 'finalized', BlockRef | undefined>
  /** The node's head, if it was announced after the last poll began. */
  unpolledHead?: ClientHead | undefined
  /** Returns the last block that this master has proven, once it follows the node. */
  provenHead?: () => BlockRef
  /** Receives the node's safe and finalized blocks, once this master follows the node. It must not block. */
  onFinality?: (safe: BlockRef | undefined, finalized: BlockRef | undefined) => void
  /** When `clientHead` was received, in Unix milliseconds. */
  clientHeadAtMs?: number
  /** The enode at which other nodes reach this one, once it is known. */
  enode?: string
  /** The last head that needs no further attempt. */
  processedHead?: BlockRef | undefined
  /** The chain's rules, once the feed is open. */
  rules?: RulesTracker
  /** The block that no source proves, if any. Only `reportStopped` changes it. */
  stopped?: StopReport | undefined
  /** Why the rules at the node's head are not trusted, if that is so. */
  untrustedRules?: UntrustedRules | undefined
  /** Names two masters that have derived different changes for a block, and the first key that differs. */
  mismatch?: string | undefined
  /** Sends a heartbeat immediately, if the feed is connected. */
  heartbeatNow: () => void
  /** Pushes this master's new status to gateways immediately. */
  statusChanged: () => void
  /**
   * Waits until the last records, which announce the shutdown, are on the feed. Does nothing if the feed is
   * not connected.
   */
  flushBeforeExit: () => Promise<void>
}

/** Creates the session of a master that is starting. Later steps fill in what they provide. */
export function createSession(
  options: FollowerOptions,
  deps: FollowerDeps,
  statusChanged: () => void,
): Session {
  return {
    options,
    deps,
    headChanged: createNotify(),
    announced: new AnnouncedHeads(),
    clientCare: createClientCareTracker(deps.log),
    conditions: createMasterConditions({ ...deps, changed: statusChanged }),
    clusterHead: () => undefined,
    recentBlocks: new RecentBlocks(),
    lastRecordAtMs: deps.clock.nowMs(),
    phase: 'syncing',
    maintaining: false,
    isDevNode: false,
    heartbeatNow() {},
    statusChanged,
    flushBeforeExit: async () => {},
  }
}

/** Changes the phase and announces it. `draining` is final: work that ends during the shutdown cannot undo it. */
export function setPhase(session: Session, phase: Phase): void {
  if (phase === session.phase || session.phase === 'draining') return
  session.deps.log.info('master phase changed', { from: session.phase, to: phase })
  Object.assign(session, { phase })
  session.heartbeatNow() // the other masters' ranks depend on it
  session.statusChanged()
}

/**
 * Returns whether the node responded, but not as needed. Retries must then back off, because each one makes it
 * work. After a lost connection or a timeout, the reconnect or the timeout already spaces them out.
 */
export function isRefusal(error: unknown): boolean {
  return !hasFaultCode(error, UNANSWERED)
}
const UNANSWERED: readonly FaultCode[] = [
  'master/client-lost',
  'master/client-timeout',
  'net/unreachable',
  'net/timeout',
]
