/**
 * Link client: the requesting end of one connection to a replica or master.
 *
 * Requests are multiplexed by id. If the connection is lost or the member stops responding, every pending
 * request resolves with an outcome that reports which of the two happened.
 *
 * The member also sends its status periodically, which serves as its heartbeat. This end chooses the pace of
 * those statuses: fast to detect a failure sooner, or else slow.
 */
import { dial, type DialDeps, type Target } from '#cluster/net/dial.ts'
import type { PeerConnection } from '#cluster/net/heartbeat.ts'
import type { RoundTripView } from '#cluster/net/round-trip.ts'
import type { ServerInfo } from '#cluster/net/handshake-machine.ts'
import type { HeadMove } from '#ethereum/chain/block/head-move.ts'
import type { Connection } from '#base/io/net/transport.ts'
import { decodeMember, type Member } from '#cluster/link/codec/hello.ts'
import {
  decodeToCaller,
  encodeToServer,
  type Pace,
  type ReplicaStatus,
  STATUS_INTERVAL_MS,
  type SubscriptionEvent,
  type ToCaller,
} from '#cluster/link/codec/link.ts'
import type { MasterStatus, PendingBatch, PendingForm } from '#cluster/link/codec/master-status.ts'
import { LINK_VERSIONS } from '#cluster/net/versions.ts'
import { equalBytes, fromUtf8 } from '#base/lib/bytes.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { RpcError } from '#ethereum/rpc/server/errors.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import type { Subscribe, SubscriptionReader } from './shared-subscriptions.ts'
import { type SendRequest, PendingRequests, type RequestDeps } from './requests.ts'

/** How much later a status may arrive at the slow pace than at the fast one. */
const EXTENSION_MS_MAX = STATUS_INTERVAL_MS.slow - STATUS_INTERVAL_MS.fast

export type Status = ReplicaStatus | MasterStatus

/** One open connection to a replica or master. */
export interface Link {
  readonly address: string
  /**
   * The member's main address, which identifies it. A replica accepts a link at a further address for each of
   * its other RPC threads.
   */
  readonly group: string
  readonly member: Member
  readonly roundTrip: RoundTripView
  /** True if the member runs on this host. */
  readonly isSameHost?: boolean | undefined
  /** True if this is the stream of the replica in this thread, for which a request is a function call. */
  readonly isLocal?: boolean

  /** Returns the latest status and the time at which it was received. */
  lastStatus(): { readonly status: Status; readonly atMs: number } | undefined
  /**
   * Sets the pace of the member's heartbeats. A member whose release has only the fast pace keeps that.
   *
   * @param waitedMs if the fast pace is set because a request is slow, how long that request has already
   *   waited
   */
  setPace?(pace: Pace, waitedMs?: number): void
  /**
   * Returns how much later than at the fast pace the next status may arrive, because the pace has been slow for some
   * or all of the time since the last one.
   */
  extensionMs?(): number
  /** Returns how long the member has been silent, or 0 unless several heartbeats are overdue. */
  silentMs?(): number

  inFlight(): number
  readonly request: SendRequest
  /**
   * Asks a replica for the position after the feed's last record. The response arrives at `onFeedEnd`, with
   * the same `nonce`.
   */
  requestFeedEnd(nonce: number): void
  /**
   * Subscribes to a master's pending transactions, switches between hashes and full transactions, or
   * unsubscribes.
   */
  wantPending(form: PendingForm | 'none'): void
  /** Opens a subscription at a master's node. It ends with the connection. */
  readonly subscribe: Subscribe
  /** Resolves all pending requests as `silent`. Responses that arrive later are dropped. */
  abortRequests(): void

  /** Resolves when the connection has closed. */
  readonly ended: Promise<unknown>
  /** Returns true if the connection was given up because a new one could not reach the member either. */
  wasUnreachable(): boolean
  close(): void
}

export interface LinkEvents {
  /**
   * Called after the handshake, before any other event of this connection. Throw a Fault to reject the
   * connection.
   */
  readonly onOpen: (link: Link) => void
  readonly onStatus: (link: Link, status: Status) => void
  readonly onFeedEnd: (nonce: number, next: number, link: Link) => void
  /**
   * If set, the link subscribes to the changes of the cluster's head, each with the blocks that it removes
   * and adds.
   */
  readonly onMove?: (move: HeadMove, link: Link) => void
  readonly onPending?: (link: Link, batch: PendingBatch) => void
}

export interface LinkOptions {
  readonly address: string
  /** The role that is expected at the address, if it is known. */
  readonly peerRole?: string
  /** Name of this end, for the member's log. */
  readonly name: string
  /** Default: gateway. */
  readonly role?: 'gateway' | 'operator'
  /** Undefined if this end has not determined its cluster yet. */
  readonly cluster?: string | undefined
  readonly secret: string | undefined
}

export type LinkDeps = RequestDeps & LinkEvents

/**
 * Opens one link to a member's main address, with slow heartbeats. The link is closed when the
 * signal is aborted.
 *
 * @throws Fault handshake/*, link/malformed, net/*, and whatever `onOpen` throws
 */
export function openLink(
  options: LinkOptions,
  deps: LinkDeps & DialDeps,
  signal?: AbortSignal,
): Promise<Link> {
  const endpoint = { address: options.address, group: options.address }
  const take = (connection: PeerConnection, host: ServerInfo): Link => {
    const link = createLink(connection, host, endpoint, deps)
    link.setPace?.('slow')
    return link
  }
  return dial(linkTarget(options), { ...deps, take }, signal)
}

/** Describes the `link` service of a member, as the target that `dial` connects to. */
export function linkTarget({ role = 'gateway', ...options }: LinkOptions): Target {
  return { ...options, role, service: 'link', versions: LINK_VERSIONS }
}

/**
 * Creates the link on a connection that has just completed its handshake.
 *
 * @throws Fault link/malformed, and whatever `onOpen` throws
 */
export function createLink(
  connection: PeerConnection,
  host: ServerInfo,
  endpoint: { readonly address: string; readonly group: string },
  deps: LinkDeps,
): Link {
  const ended = Promise.withResolvers<unknown>()
  const requests = new PendingRequests(connection, deps)
  const subscriptions = trackSubscriptions(connection)
  let lastStatus: ReturnType<Link['lastStatus']>
  let wasUnreachable = false
  let pace: Pace = 'fast'
  /** When the fast pace began, backdated by the time that a request had waited. It is infinite at the slow pace. */
  let fastSinceMs = -Infinity

  const link: Link = {
    ...endpoint,
    member: { ...decodeMember(host.about), name: host.name, cluster: host.cluster ?? '' },
    roundTrip: connection.roundTrip,
    isSameHost: connection.isSameHost,
    isLocal: requests.attachLocally(host.connectionId),
    lastStatus: () => lastStatus,
    setPace(next, waitedMs = 0) {
      if (next === pace) return
      pace = next
      fastSinceMs = pace === 'fast' ? deps.clock.nowMs() - waitedMs : Infinity
      connection.send(encodeToServer({ kind: 'setPace', pace }))
    },

    // Count the time from the last status until the fast pace began, up to the difference between the two
    // paces.
    extensionMs: () => Math.min(Math.max(0, fastSinceMs - (lastStatus?.atMs ?? 0)), EXTENSION_MS_MAX),
    silentMs: () => (connection.isSilent() ? connection.silentMs() : 0),
    inFlight: () => requests.count(),
    request: (request, caller) => requests.send(request, caller),
    requestFeedEnd: (nonce) => connection.send(encodeToServer({ kind: 'requestFeedEnd', nonce })),
    wantPending: (form) => connection.send(encodeToServer({ kind: 'wantPending', form })),
    subscribe: subscriptions.subscribe,
    abortRequests: () => requests.endAll('silent'),
    ended: ended.promise,
    wasUnreachable: () => wasUnreachable,
    close: () => connection.close(),
  }

  connection.onLost((cause) => {
    wasUnreachable = cause instanceof Fault && faultCode(cause.cause) === 'net/unreachable'
    requests.end()
    subscriptions.endAll()
    ended.resolve(cause)
  })

  const decode = createMessageDecoder()
  connection.onMessage((bytes) => {
    const message = decode(bytes)
    switch (message.kind) {
      case 'status':
      case 'masterStatus':
        lastStatus = { status: message, atMs: deps.clock.nowMs() }
        return deps.onStatus(link, message)
      case 'feedEnd':
        return deps.onFeedEnd(message.nonce, message.next, link)
      case 'headMoved':
        return deps.onMove?.(message, link)
      case 'pending':
        return deps.onPending?.(link, message)
      case 'subscription':
        return subscriptions.receive(message)
      default:
        return requests.onMessage(message)
    }
  }, 'borrowed')

  deps.onOpen(link)
  if (deps.onMove !== undefined) connection.send(encodeToServer({ kind: 'wantMoves' }))
  return link
}

/**
 * Creates the decoder for the messages of one connection. It caches a master's last status, because most statuses
 * repeat the previous one.
 */
function createMessageDecoder(): (bytes: Uint8Array) => ToCaller {
  let cached: { readonly bytes: Uint8Array; readonly status: MasterStatus } | undefined

  return (bytes) => {
    if (cached !== undefined && equalBytes(bytes, cached.bytes)) return cached.status

    const message = decodeToCaller(bytes)
    if (message.kind === 'masterStatus') cached = { bytes: new Uint8Array(bytes), status: message }
    return message
  }
}

/** Tracks the subscriptions of one connection by id, and passes each event to its reader. */
function trackSubscriptions(connection: Connection) {
  const readers = new Map<number, SubscriptionReader>()
  let lastId = 0

  const subscribe: Subscribe = (params, reader) => {
    lastId = (lastId + 1) >>> 0
    const id = lastId
    readers.set(id, reader)
    connection.send(encodeToServer({ kind: 'subscribe', id, params }))
    return () => {
      if (readers.delete(id)) connection.send(encodeToServer({ kind: 'unsubscribe', id }))
    }
  }

  const end = (id: number, error: RpcError): void => {
    const reader = readers.get(id)
    readers.delete(id)
    reader?.onEnded(error)
  }

  return {
    subscribe,
    receive({ id, event, json }: SubscriptionEvent): void {
      switch (event) {
        case 'started':
          return readers.get(id)?.onStarted()
        case 'notified':
          // Copy the result, because the connection reuses the message's buffer after this call.
          return readers.get(id)?.onNotification(new Uint8Array(json))
        case 'ended':
          return end(id, JSON.parse(fromUtf8(json)) as RpcError)
      }
    },
    endAll(): void {
      for (const id of [...readers.keys()]) end(id, retryError('no_master'))
    },
  }
}
