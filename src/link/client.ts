/**
 * The end of the link that asks: one stream to a replica or a master, from the handshake to its loss. Many requests are under way at
 * once, each with an id. The loss of the stream, or the silence of the member, ends each of them with an outcome of its own.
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
  /** Address of the member's first stream, which names the member. */
  readonly group: string
  readonly member: Member
  /** The newest status, and when it came. */
  heard(): { readonly status: Status; readonly atMs: number } | undefined
  inFlight(): number
  readonly ask: Ask
  askFeedEnd(nonce: number): void
  /** Whether the master is to tell pending transactions. */
  wantPending(isWanted: boolean): void
  /** Ends all requests under way as `silent`. Answers that still come are dropped. */
  giveUp(): void
  /** Resolves when the stream has ended. */
  readonly ended: Promise<unknown>
  close(): void
}

export interface LinkEvents {
  /** After the handshake and before anything else of this stream. Throws a Fault to refuse it. */
  readonly onOpen: (link: Link) => void
  readonly onStatus: (link: Link, status: Status) => void
  readonly onFeedEnd: (nonce: number, next: number, link: Link) => void
  /** Where it is given, the member is asked for moves of the cluster's head. */
  readonly onMove?: (move: HeadMove, link: Link) => void
  readonly onPending?: (link: Link, transactions: readonly PendingTransaction[]) => void
}

export interface LinkOptions {
  readonly address: string
  readonly group: string
  /** Of this end, for the member's log. */
  readonly name: string
  /** An operator gets fewer heartbeats. Default: gateway. */
  readonly role?: 'gateway' | 'operator'
  /** Undefined where this end does not know its cluster yet. */
  readonly cluster?: string | undefined
  readonly secret: string | undefined
}

export type LinkParts = { readonly random: Random } & RequestParts & LinkEvents

/** @throws Fault door/*, wire/link, net/lost, net/timeout, and what `onOpen` throws */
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
