/**
 * Link client: the requesting end of one connection to a replica or master.
 *
 * Requests are multiplexed by id. If the connection is lost or the member stops responding, every pending
 * request resolves with an outcome that reports which of the two happened.
 */
import { greetHost } from '#net/handshake.ts'
import type { Host } from '#net/handshake-machine.ts'
import type { HeadMove } from '#chain/block/head-move.ts'
import type { Connection } from '#io/net/transport.ts'
import type { Random } from '#io/random.ts'
import { decodeMember, type Member } from '#link/codec/hello.ts'
import { decodeToCaller, encodeToPort, type ReplicaStatus } from '#link/codec/link.ts'
import type { MasterStatus, PendingTransaction } from '#link/codec/master-status.ts'
import { LINK_VERSIONS } from '#net/versions.ts'
import { type Ask, createRequests, type RequestParts } from './requests.ts'

export type Status = ReplicaStatus | MasterStatus

export interface Link {
  readonly address: string
  /** Address of the member's first connection, which identifies the member. */
  readonly group: string
  readonly member: Member
  /** Returns the latest status and the time at which it was received. */
  heard(): { readonly status: Status; readonly atMs: number } | undefined
  inFlight(): number
  readonly ask: Ask
  askFeedEnd(nonce: number): void
  /** Subscribes to a master's pending transactions, or unsubscribes. */
  wantPending(isWanted: boolean): void
  /** Resolves all pending requests as `silent`. Responses that arrive later are dropped. */
  giveUp(): void
  /** Resolves when the connection has closed. */
  readonly ended: Promise<unknown>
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
  /** If set, the link subscribes to moves of the cluster's head. */
  readonly onMove?: (move: HeadMove, link: Link) => void
  readonly onPending?: (link: Link, transactions: readonly PendingTransaction[]) => void
}

export interface LinkOptions {
  readonly address: string
  readonly group: string
  /** Name of this end, for the member's log. */
  readonly name: string
  /** An operator gets fewer heartbeats. Default: gateway. */
  readonly role?: 'gateway' | 'operator'
  /** Undefined if this end has not determined its cluster yet. */
  readonly cluster?: string | undefined
  readonly secret: string | undefined
}

export type LinkParts = { readonly random: Random } & RequestParts & LinkEvents

/**
 * Performs the handshake for the `link` service on `connection` and returns the open link.
 *
 * @throws Fault handshake/*, link/malformed, net/lost, net/timeout, and whatever `onOpen` throws
 */
export function openLink(
  connection: Connection,
  { name, role = 'gateway', cluster, secret, ...place }: LinkOptions,
  parts: LinkParts,
): Promise<Link> {
  const call = { role, door: 'link', versions: LINK_VERSIONS, name, cluster, secret } as const
  return greetHost(connection, call, { ...parts, take: (host) => begin(connection, host, place, parts) })
}

function begin(
  connection: Connection,
  host: Host,
  place: { readonly address: string; readonly group: string },
  parts: LinkParts,
): Link {
  const ended = Promise.withResolvers<unknown>()
  const requests = createRequests(connection, parts)
  let heard: ReturnType<Link['heard']>
  const link: Link = {
    ...place,
    member: { ...decodeMember(host.about), name: host.name, cluster: host.cluster ?? '' },
    heard: () => heard,
    inFlight: requests.count,
    ask: requests.ask,
    askFeedEnd: (nonce) => connection.send(encodeToPort({ kind: 'askFeedEnd', nonce })),
    wantPending: (isWanted) => connection.send(encodeToPort({ kind: 'wantPending', isWanted })),
    giveUp: () => requests.endAll('silent'),
    ended: ended.promise,
    close: () => connection.close(),
  }
  connection.onLost((cause) => {
    requests.end()
    ended.resolve(cause)
  })
  connection.onMessage((bytes) => {
    const message = decodeToCaller(bytes)
    if (message.kind === 'status' || message.kind === 'masterStatus') {
      heard = { status: message, atMs: parts.clock.nowMs() }
      parts.onStatus(link, message)
    } else if (message.kind === 'feedEnd') parts.onFeedEnd(message.nonce, message.next, link)
    else if (message.kind === 'headMoved') parts.onMove?.(message, link)
    else if (message.kind === 'pending') parts.onPending?.(link, message.transactions)
    else requests.take(message)
  }, 'lent')
  parts.onOpen(link)
  if (parts.onMove !== undefined) connection.send(encodeToPort({ kind: 'wantMoves' }))
  return link
}
