/** The options and functions that a role gives to its port. */
import type { HeadMove } from '#chain/block/head-move.ts'
import type { ClientKey } from '#lib/fairness/room.ts'
import type { Exchange } from '#net/exchange.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Transport } from '#io/net/transport.ts'
import type { Random } from '#io/random.ts'
import type { Tracer } from '#telemetry/tracing/tracer.ts'
import type { Answer } from '#rpc/answer.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import type { Member } from '#link/codec/hello.ts'
import type { ReplicaStatus } from '#link/codec/link.ts'
import type { MasterStatus, PendingTransaction } from '#link/codec/master-status.ts'

export interface LinkPortOptions {
  /** `host:port` or `unix:PATH`. */
  readonly address: string
  readonly member: Omit<Member, 'recordVersion'>
  /** Undefined on this machine alone. */
  readonly secret: string | undefined
}

export type Answered = Answer | { readonly kind: 'notHeld' | 'overloaded' }
/** The body is lent: it is read before the function returns. */
export type Answering<Head> = (
  body: Uint8Array,
  context: {
    readonly head: Head
    readonly client?: ClientKey
    readonly signal: AbortSignal
    keepPlace(leave: () => void): void
  },
) => Answered | Promise<Answered>

export interface PendingSource {
  /**
   * Reports the recent transactions, then each new one, until the returned function is called. The first
   * batch may be empty; it confirms that the master is listening to its client.
   */
  follow(reader: PendingReader): () => void
}

export interface PendingReader {
  /** At most PENDING_TOLD_MAX at once. False where they are not sent, because the caller reads too slowly. */
  take(transactions: readonly PendingTransaction[]): boolean
}

type Unsent<Status> = Omit<Status, 'inFlight'>

export interface LinkPortParts {
  readonly transport: Transport
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** Of a replica: answers in the view of exactly `head`, or says that this view is not held here. */
  readonly answer?: Answering<HeadContext>
  /** Answers a request that names no head: a master by its client, a replica from the records of filters that it keeps. */
  readonly forward?: Answering<undefined>
  /** Answers at the door `state` (link/codec/state-sync.ts). */
  readonly state?: Exchange | undefined
  /** What is true now; undefined while there is nothing to serve. */
  readonly status: () => Unsent<ReplicaStatus> | Unsent<MasterStatus> | undefined
  /** Calls back after each change of status, until the returned function is called. */
  readonly onChange: (changed: () => void) => () => void
  /** Of a replica: one past the last position of the feed, read from it after the call. */
  readonly feedEnd?: (() => Promise<number>) | undefined
  /** Of a replica: the newest moves of the cluster's head, oldest first. */
  readonly moves?: (() => readonly HeadMove[]) | undefined
  /** Of a master: the pending transactions of its client. */
  readonly pending?: PendingSource | undefined
  /** Undefined where nothing is traced. */
  readonly tracer?: Tracer | undefined
  /** Memory is short: nothing new is taken. */
  readonly isShort?: () => boolean
}
