/** The state that the follower's loops share until the master stops. */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { Source as FrameSource } from '#chain/block/frame.ts'
import { faultCode } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Random } from '#io/random.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import type { Disk } from '#io/storage/disk.ts'
import type { Phase } from '#feed/records/records.ts'
import type { Aids } from './aids.ts'
import type { Bell } from '#master/bell.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { EngineClient } from '#master/client/engine-client.ts'
import type { ExecutorDoor } from '#master/execute/messages.ts'
import type { Source } from '#master/source/source.ts'
import type { MasterConditions, MasterMetrics } from '#master/metrics.ts'
import type { DisputeReport } from '#link/codec/master-status.ts'
import type { ScheduledFork } from '#chain/fork/rules.ts'
import type { FollowedRules } from '#master/source/chain-config.ts'

export interface FollowerOptions {
  readonly id: string
  /** Undefined: the feed's, or a random one for an empty feed. */
  readonly cluster: string | undefined
  /** Masters that must derive each block. Undefined: the feed's number, or 1 for an empty feed. */
  readonly agree?: number | undefined
  /** The generation of a feed that this master begins; 1 by default. */
  readonly generation?: number
  readonly heartbeatMs: number
  /** Names the execution client. It is the same for all its masters, and different for other clients. */
  readonly clientId: string
  /** Most bytes of a frame in one record. The default is the wire format's limit. */
  readonly partBytesMax?: number
  /** Overrides the limit of this name, in a simulation. */
  readonly peerFillWaitMs?: number
  /**
   * Flushes of the client's trie are asked for under leases this often; undefined if they are left to the
   * client.
   */
  readonly flushEveryMs?: number | undefined
  /** The client is peered with those of the other masters; undefined if that is left to its operator. */
  readonly peering?: PeeringOptions | undefined
}

export interface PeeringOptions {
  /** The host at which other clients reach ours. It overrides the client's own report. */
  readonly host: string | undefined
  /** The host at which the master reaches the client. Used if the client reports only a loopback address. */
  readonly clientHost: string
}

export interface FollowerCollaborators {
  readonly client: ExecutionClient
  readonly executor: ExecutorDoor
  readonly source: Source
  /** The client's authenticated port, if blocks of the feed may be given to it. */
  readonly engine?: EngineClient | undefined
  readonly openLog: (chainId: bigint) => Promise<RecordLog>
  /** The folder of the checkpoint. Without one, each start reads the feed from its first record. */
  readonly folder?: Disk | undefined
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly metrics: MasterMetrics
}

export interface Session {
  readonly options: FollowerOptions
  readonly parts: FollowerCollaborators
  /** Rings when the client's head may have moved. */
  readonly news: Bell
  readonly aids: Aids
  readonly conditions: MasterConditions
  /** Number of the cluster's head, once there is a connection to the feed. */
  clusterHead: () => number | undefined
  /** When a record of the feed was heard last, its own among them. */
  heardMs: number
  /** Only `setPhase` changes it. */
  readonly phase: Phase
  /** The client may stall, or has been asked to: beats say so whatever the phase is. */
  maintaining: boolean
  /** The source of the state on which blocks are executed, once it is chosen. */
  source?: FrameSource
  /** The client changes its state without a block (source/dev-client.ts). */
  isForDevelopment: boolean
  /** The client's head as last seen. */
  clientHead?: BlockRef
  /** When it was heard, in milliseconds since 1970. */
  clientHeadAtMs?: number
  /** Where other clients reach it, once it has said so. */
  enode?: string
  /** The last head that was dealt with: reached, or refused. */
  settledHead?: BlockRef | undefined
  /** The chain's rules, once the feed is open. */
  rules?: FollowedRules
  /** The unknown fork that the client has reached. */
  refusedFork?: ScheduledFork | undefined
  /** The dispute that stops the head. */
  dispute?: DisputeReport | undefined
  /** Sends a beat at once, if the feed is connected. */
  beatNow: () => void
  /** The link tells gateways the new standing of this master at once. */
  standingChanged: () => void
  /** Announces this master's shutdown, if the feed is connected. */
  farewell: () => Promise<void>
}

/** Changes the phase and announces it. `draining` is final: work that ends during the shutdown cannot undo it. */
export function setPhase(session: Session, phase: Phase): void {
  if (phase === session.phase || session.phase === 'draining') return
  session.parts.log.info('the phase of this master has changed', { from: session.phase, to: phase })
  Object.assign(session, { phase })
  session.beatNow() // the others' ranks depend on it
}

/** A failure that may be over at the client's next head: it is away, slow, or contradicts itself for a moment. */
export function isClientTrouble(thrown: unknown): boolean {
  return CLIENT_TROUBLE.has(faultCode(thrown) ?? '')
}
const CLIENT_TROUBLE: ReadonlySet<string> = new Set([
  'chain/unknown-fork', // learned in the middle of a branch: the next attempt ends before it
  'master/client-lost',
  'master/client-timeout',
  'master/client-busy',
  'master/client-error',
  'master/client-garbled',
  'master/no-replica',
  'net/unreachable',
  'net/timeout',
  'net/response-too-large',
])
