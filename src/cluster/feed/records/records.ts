/**
 * Types of the feed's records (docs/internals/fork-choice.md). `cluster/feed/codec/record.ts` and
 * `proto/drover/feed/v1/` define their encoding.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Level } from '#ethereum/chain/block/frame.ts'
import type { Hex } from '#base/lib/bytes.ts'
import type { ScheduledFork } from '#ethereum/chain/fork/rules.ts'
import type { RulesRecord } from '#ethereum/chain/fork/trust.ts'
import type { ClientSettings } from '#ethereum/chain/client-settings.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'

export type FeedRecord = Envelope & { readonly body: RecordBody }

/**
 * The origin of a record. Its producer is the master that wrote it. A producer is identified by its id, and
 * each of its restarts begins a new epoch. The incarnation distinguishes two processes with the same id.
 */
export interface Envelope {
  /** Version of the record's bytes. Masters write the highest one that is on their feed. */
  readonly schema: number
  /** The cluster's id, which is chosen when the cluster is created. */
  readonly cluster: string
  readonly producer: string
  readonly epoch: number
  /** 64 random bits, chosen at the start of the process. */
  readonly incarnation: bigint
  /** Increases by one with each record of an epoch. */
  readonly sequence: number
  /** When the producer appended it, by its own clock. No decision depends on it. */
  readonly writtenAtMs?: number
}

export type RecordBody =
  | Generation
  | FramePart
  | HeadEvent
  | Heartbeat
  | MaintenanceLease
  | MaintenanceRelease
  | SchemaRaise
  | Rebase

/** Always the first record of a feed. Later generation records are ignored. */
export interface Generation {
  readonly kind: 'generation'
  readonly chainId: bigint
  readonly genesisHash: BlockHash
  /**
   * Network id of the first master's node, for `net_version`. It may differ from the chain id. Undefined if
   * the node did not report one.
   */
  readonly networkId?: bigint
  readonly generation: number
  /** The parent of the first frame: the genesis, or the block of a snapshot. */
  readonly base: BlockRef
  /**
   * RLP of the base's header. It may differ from the header of the genesis file: anvil's block 0 has the
   * empty state root and its own gas limit.
   */
  readonly baseHeader: Uint8Array
  /**
   * The true state root of the base, computed from the genesis file. It is used to reject a replica with a
   * different genesis file.
   */
  readonly baseStateRoot: Hex
  readonly settings: ClusterSettings
  /**
   * Present on an attached feed, which begins at a block of a running node. Replicas then do not receive the
   * state of the base.
   */
  readonly startBlock?: StartBlock
}

/** The extra data that a replica needs if the base does not come from a genesis file. */
export interface StartBlock {
  /** `config` of the chain's genesis in geth's format, as JSON text. */
  readonly chainConfig: string
  /** Hashes of the blocks below the base in ascending order, n × 32, for BLOCKHASH; at most 256. */
  readonly hashesBelow: Uint8Array
  /**
   * The node's safe and finalized heads when the feed began. They may be below the base. Undefined without
   * finality.
   */
  readonly safe?: BlockRef
  readonly finalized?: BlockRef
}

/**
 * Continues an attached feed at a newer block of a running node. It follows a gap that no master can fill,
 * because nodes keep only the states of their latest blocks. All earlier frames are void.
 */
export interface Rebase {
  readonly kind: 'rebase'
  /** The cluster's head before the gap. The record counts only while this is the head. */
  readonly after: BlockRef
  /** The new start block and its header, as in {@link Generation}. */
  readonly base: BlockRef
  readonly baseHeader: Uint8Array
  readonly startBlock: StartBlock
}

/** Settings that all replicas must share. Fork choice never depends on a local option. */
export interface ClusterSettings {
  /** Set for a dev node. Its user may rewind it to an older block (`evm_revert`), and the head follows. */
  readonly allowRewind?: true
  /** The format of trace_* at the first master's node. If it is undefined, replicas serve reth's format. */
  readonly traceFormat?: TraceFormat
}

/** Part `index` of `count` of a frame's bytes. Parts of one producer with one digest make a frame. */
export interface FramePart {
  readonly kind: 'framePart'
  readonly block: BlockRef
  readonly parent: BlockHash
  /** keccak-256 of the whole encoded frame. */
  readonly frameDigest: Hex
  readonly deltaHash: Hex
  readonly level: Level
  readonly index: number
  readonly count: number
  readonly bytes: Uint8Array
  /** Set in the first part if the block's first frame has another delta hash. */
  readonly contradicts?: FrameOrigin
}

/** Who has published a frame, and how it was proven. */
export interface FrameOrigin {
  readonly producer: string
  readonly level: Level
}

/** A producer's report of its node's head, safe and finalized blocks. */
export interface HeadEvent {
  readonly kind: 'headEvent'
  readonly head: BlockRef
  readonly safe?: BlockRef
  readonly finalized?: BlockRef
  /** When the producer received the head, by its own clock. No decision depends on it. */
  readonly receivedAtMs?: number
  /** The head from which the node moved straight to this one, if the producer knows it. */
  readonly previousHead?: BlockHash
  /** The priority fee that the node suggests at this head, in wei per gas. */
  readonly suggestedTip?: number
  /**
   * Blocks that the producer announces it is about to publish, so that other masters wait for it. Only the
   * first claim of a block counts. Never empty.
   */
  readonly claims?: readonly BlockHash[]
}

/**
 * The phases of a master. It is `serving` while it keeps up with its node and can lead the cluster, and `syncing`
 * while it cannot. It is `maintaining` during maintenance of its node, and `draining` while it shuts down.
 */
export const PHASES = ['syncing', 'serving', 'maintaining', 'draining'] as const
export type Phase = (typeof PHASES)[number]

/** A master's periodic report of its phase and its node. Readers also count heartbeats to detect silent masters. */
export interface Heartbeat {
  readonly kind: 'heartbeat'
  readonly phase: Phase
  /** The node's head as this master last saw it. */
  readonly head: BlockRef
  /** The node's id. All masters of one node use the same id, and no other node has it. */
  readonly client: {
    readonly id: string
    readonly version: string
    /** The address for other nodes (enode://…), as configured at its master. */
    readonly enode?: string
  }
  /**
   * The forks that the node has scheduled after the feed's first block, and all that this release does not
   * know or has not been tested on. The field is absent rather than empty.
   */
  readonly forks?: readonly ScheduledFork[]
  /** The number of a block that this master can neither execute nor prove in another way. */
  readonly stoppedAt?: number
  /** The number of the feed's start block, as far as this master has read. Absent on a feed from genesis. */
  readonly startBlockNumber?: number
  /** The position up to which this master has read. `startBlockNumber` reflects all records below it. */
  readonly readTo?: number
  /** The priority fee that the node suggests, in wei per gas. */
  readonly suggestedTip?: number
  /** The node's settings, as far as the master knows them. The field is absent rather than empty. */
  readonly settings?: ClientSettings
  /** The format of the node's trace_*, if it has those methods. */
  readonly traceFormat?: TraceFormat
  /** What the master has learned about its rule set by executing blocks, including whether it can be trusted. */
  readonly rules?: RulesRecord
  /** Set if the producer claims blocks, and respects the claims of others. */
  readonly usesClaims?: true
  /** Set while the producer is trying to heal a gap. */
  readonly healing?: true
}

/**
 * A master's request for a maintenance lease, during which its node may stall. `fork-choice/leases.ts`
 * decides whether it is granted.
 */
export interface MaintenanceLease {
  readonly kind: 'maintenanceLease'
  /** The lease's id, 64 random bits. It lets readers recognize a request that was appended twice. */
  readonly lease: bigint
  /** The node's id, as in the producer's heartbeats. */
  readonly client: string
  readonly reason: string
  /** The number of other nodes that must serve at the head during the lease. */
  readonly others: number
  /** How long the lease may last before an alarm is raised. It never expires. */
  readonly alarmAfterMs: number
  /** Set by an operator: the lease is always granted. */
  readonly override: boolean
}

/** Formats a lease id as 16 hex digits, for commands and logs. */
export function formatLeaseId(lease: bigint): string {
  return lease.toString(16).padStart(16, '0')
}

/** Ends a lease. It is sent by the master that has the lease, or by an operator through any master. */
export interface MaintenanceRelease {
  readonly kind: 'maintenanceRelease'
  readonly lease: bigint
}

/**
 * Raises the feed's schema, the version in which masters encode their records, to that of this record. It is
 * appended by an operator's command, so its producer is not a master.
 */
export interface SchemaRaise {
  readonly kind: 'schemaRaise'
}
