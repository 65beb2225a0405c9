/** Options and dependencies that a replica or master passes to its link server. */
import type { ListenAt } from '#cluster/net/listen.ts'
import type { HeadMove } from '#ethereum/chain/block/head-move.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { Exchange } from '#cluster/net/exchange.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Transport } from '#base/io/net/transport.ts'
import type { Random } from '#base/io/random.ts'
import type { Tracer } from '#base/telemetry/tracing/tracer.ts'
import type { RpcResponse } from '#ethereum/rpc/server/response.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { Member } from '#cluster/link/codec/hello.ts'
import type { ReplicaStatus } from '#cluster/link/codec/link.ts'
import type { MasterStatus, PendingBatch, PendingForm } from '#cluster/link/codec/master-status.ts'
import type { Subscribe } from './shared-subscriptions.ts'

/**
 * Called after a change of the status that the member reports to its callers. `position` means that only the
 * feed position has changed. Callers that have asked for slow heartbeats then learn of it only with the next
 * one.
 */
export type StatusListener = (change?: 'position') => void

export interface LinkServerOptions {
  /** `host:port` or `unix:PATH`. */
  readonly address: ListenAt
  readonly member: Omit<Member, 'recordVersion' | 'clientAgeMs'>
  /** Shared secret of the handshake. May be undefined only if the address is local to this machine. */
  readonly secret: string | undefined
}

export type LinkHandlerResult = RpcResponse | { readonly kind: 'notHeld' | 'overloaded' }
/**
 * Handles one request. `body` must be read before the function returns, because the connection then reuses
 * its buffer.
 */
export type LinkHandler<Head> = (
  body: Uint8Array,
  context: {
    readonly head: Head
    readonly callerKey?: CallerKey
    readonly signal: AbortSignal
    /** The caller's deadline, on this member's clock. */
    readonly untilMs?: number
    /**
     * Keeps a share of a limited resource, such as the memory for a large response, until the response has
     * been sent, and then calls `release`.
     */
    holdPermit(release: () => void): void
    /** Charges the user's API key this many cost units for a state fetch. */
    onFetch?(units: number): void
  },
) => LinkHandlerResult | Promise<LinkHandlerResult>

export interface PendingSource {
  /**
   * Reports the node's recent pending transactions, then each new one. `form` selects hashes or full
   * transactions. An empty batch confirms that the master is listening to its node for this form.
   */
  follow(reader: PendingReader, form: PendingForm): PendingFollower
}

export interface PendingFollower {
  /** Changes the form of the transactions. An empty batch then confirms the new form. */
  want(form: PendingForm): void
  stop(): void
}

export interface PendingReader {
  /**
   * Receives at most PENDING_BATCH_MAX transactions. Returns false if they were not sent because the caller
   * reads too slowly; they are then offered again.
   */
  onTransactions(batch: PendingBatch): boolean
}

/** A status as the role provides it. The server adds `inFlight` when it sends the status. */
type Unsent<Status> = Omit<Status, 'inFlight'>

export interface LinkServerDeps {
  readonly transport: Transport
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** Replicas only: serves a request at exactly `head`, or reports `notHeld` if that head is not readable. */
  readonly handle?: LinkHandler<HeadContext>
  /**
   * Serves a request without a head. A master forwards it to its node. On a replica, it reads or stores the
   * position of a polling filter for a gateway.
   */
  readonly forward?: LinkHandler<undefined>
  /** Serves the `state` service (cluster/link/codec/state-sync.ts). `peer` is the caller's address. */
  readonly state?: ((request: Uint8Array, peer: string) => ReturnType<Exchange>) | undefined
  /** Returns the current status, or undefined while there is nothing to serve. */
  readonly status: () => Unsent<ReplicaStatus> | Unsent<MasterStatus> | undefined
  /** Calls back after each change of status, until the returned function is called. */
  readonly onChange: (changed: StatusListener) => () => void
  /** Replicas only: returns one past the last feed position, as read from the feed after this call. */
  readonly feedEnd?: (() => Promise<number>) | undefined
  /**
   * Replicas only: returns the most recent changes of the cluster's head, oldest first, each with the blocks
   * that it removed and added.
   */
  readonly moves?: (() => readonly HeadMove[]) | undefined
  /** Masters only: the pending transactions of the node. */
  readonly pending?: PendingSource | undefined
  /** Masters only: opens a subscription of a kind that only the node offers. */
  readonly subscribe?: Subscribe | undefined
  /** Undefined if tracing is disabled. */
  readonly tracer?: Tracer | undefined
  /** Returns true under memory pressure, when new requests are rejected. */
  readonly isLowOnMemory?: () => boolean
  /** Masters only: returns for how long the node has been available, which the handshake reports. */
  readonly clientAgeMs?: (() => number) | undefined
}
