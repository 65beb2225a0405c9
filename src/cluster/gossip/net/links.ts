/**
 * A member's pool of gossip connections, keyed by peer address. A *frame* here is one gossip message, and a
 * *tick* is one round of the member's periodic work.
 *
 * Sending to a peer without a connection dials one. The dialling side closes idle connections, so only those
 * to the member's neighbours, which get regular keep-alives, stay open. If two peers dial each other
 * simultaneously, both send on the same connection, and the other one times out as idle.
 */
import { dial, type DialDeps } from '#cluster/net/dial.ts'
import type { PeerIdentity } from '#cluster/net/handshake-machine.ts'
import type { RoundTripView } from '#cluster/net/round-trip.ts'
import { Fault } from '#base/lib/fault.ts'
import type { PeerConnection } from '#cluster/net/heartbeat.ts'
import { MEMBERS_MAX } from '#cluster/gossip/codec/facts.ts'
import { IDLE_TICK_VERSION, TICK_MS } from '#cluster/gossip/limits.ts'
import { addressSchema, parseGossip } from '#cluster/gossip/codec/facts.ts'
import { decodeFrame, encodeFrame, type Frame } from '#cluster/gossip/codec/frames.ts'
import { GOSSIP_VERSIONS } from '#cluster/net/versions.ts'

/** Largest gossip message; a larger one closes the connection. */
const MESSAGE_BYTES_LIMIT = 6 << 20
/** Maximum number of gossip connections, including short-lived ones. Further ones are closed. */
export const CONNECTIONS_MAX = MEMBERS_MAX
/** Limit on the send queues of all peers together. Above it, the peers with the longest queues are disconnected. */
const QUEUED_BYTES_MAX = 32 << 20
/** Limit on the send queue of one peer. Above it, frames are dropped and the peer is disconnected. */
const PEER_QUEUED_BYTES_MAX = QUEUED_BYTES_MAX / 4
/** Limits the frames queued for a pending dial. Further frames are dropped, which the protocols tolerate. */
const WAITING_BYTES_MAX = 64 << 10
/** Ticks without a frame after which a connection is closed, by whether this member dialled or accepted it. */
const IDLE_TICKS = { dialled: 3_000 / TICK_MS, accepted: 30_000 / TICK_MS }

export interface LinksDeps extends DialDeps {
  /** Receives each frame. If it throws a Fault, the connection is closed. */
  readonly onFrame: (peer: string, frame: Frame) => void
  /**
   * Called when a dial fails, or when a peer's last connection closes while in use. Never called
   * synchronously from `send`.
   */
  readonly onLost: (peer: string, cause: unknown) => void
  readonly onSent?: (bytes: number) => void
  /** Returns true if a response from the peer is pending, which keeps an idle connection open. */
  readonly isAwaited?: (peer: string) => boolean
  /**
   * Returns false for an address at which no member needs to be running. A failed dial of such an address is
   * not recorded in the table in which the process reports the health of its connections
   * (cluster/net/peers.ts).
   */
  readonly isExpected?: (address: string) => boolean
}

interface PeerLink {
  readonly peer: string
  readonly connection: PeerConnection
  readonly roundTrip: RoundTripView
  readonly side: keyof typeof IDLE_TICKS
  readonly version: number
  idleTicks: number
}

export class Links {
  readonly #own: PeerIdentity & { readonly secret: string | undefined }
  readonly #deps: LinksDeps

  /** The connections of each peer. Frames are sent on the first one. */
  readonly #byPeer = new Map<string, readonly PeerLink[]>()
  /** The frames for each peer that is being dialled, and their total size. */
  readonly #waiting = new Map<string, { readonly frames: Uint8Array[]; bytes: number }>()
  readonly #connections = new Set<PeerConnection>()
  readonly #closing = new AbortController()

  /**
   * @param own this member's identity, which is read again for each dial. Its `name` is the member's address.
   */
  constructor(own: PeerIdentity & { readonly secret: string | undefined }, deps: LinksDeps) {
    this.#own = own
    this.#deps = deps
  }

  /** The number of connections and pending dials. */
  get count(): number {
    return this.#connections.size + this.#waiting.size
  }

  roundTripTo(peer: string): RoundTripView | undefined {
    return this.#byPeer.get(peer)?.[0]?.roundTrip
  }

  /**
   * Returns true if the peer is connected, and its protocol version tolerates the less frequent keep-alives
   * of an idle member.
   */
  allowsIdling(peer: string): boolean {
    return (this.#byPeer.get(peer)?.[0]?.version ?? 0) >= IDLE_TICK_VERSION
  }

  /** Sends a frame, and dials the peer first if necessary. The frame is dropped if the peer's queue is full. */
  send(peer: string, frame: Frame): void {
    const bytes = encodeFrame(frame)
    this.#deps.onSent?.(bytes.length)

    const link = this.#byPeer.get(peer)?.[0]
    if (link === undefined) return this.#sendAfterDial(peer, bytes)

    link.idleTicks = 0
    if (link.connection.queuedBytes() <= PEER_QUEUED_BYTES_MAX) link.connection.send(bytes)
  }

  /**
   * Connects to `address` and returns the address that the peer announces, which may differ, for example
   * behind a DNS name.
   *
   * @throws Fault handshake/*, net/*, member/malformed
   */
  async connect(address: string): Promise<string> {
    if (this.#byPeer.has(address)) return address

    const { name, cluster, secret } = this.#own
    const call = {
      name,
      cluster,
      secret,
      role: 'member',
      service: 'gossip',
      versions: GOSSIP_VERSIONS,
    } as const

    const peers = this.#deps.isExpected?.(address) === false ? undefined : this.#deps.peers
    return dial(
      { ...call, address, peerRole: 'member' },
      { ...this.#deps, peers, take: (connection, host) => this.add(connection, host, 'dialled') },
      this.#closing.signal,
    )
  }

  /**
   * Adds a connection that has completed its handshake, and returns the peer's address.
   *
   * @throws Fault member/malformed
   */
  add(
    connection: PeerConnection & { readonly roundTrip: RoundTripView },
    { name, version }: { readonly name: string; readonly version: number },
    side: PeerLink['side'],
  ): string {
    const peer = parseGossip(addressSchema, name)
    const link = { peer, connection, roundTrip: connection.roundTrip, side, version, idleTicks: 0 }
    const isUnwanted =
      this.#closing.signal.aborted || peer === this.#own.name || this.#connections.size >= CONNECTIONS_MAX
    if (isUnwanted) {
      this.#closeLink(link)
      return peer
    }

    // Put the connection first if the member with the lower address dialled it, so that two peers which dial each
    // other simultaneously both send on the same one.
    const others = this.#byPeer.get(peer) ?? []
    const isOwnAddressLower = this.#own.name < peer
    const isDialledByLower = side === 'dialled' ? isOwnAddressLower : !isOwnAddressLower
    this.#byPeer.set(peer, isDialledByLower ? [link, ...others] : [...others, link])
    this.#connections.add(connection)

    const waitingFrames = this.#waiting.get(peer)?.frames.splice(0) ?? []
    for (const bytes of waitingFrames) connection.send(bytes)

    connection.onLost((cause) => this.#lose(link, cause))
    const onMessage = (bytes: Uint8Array): void => {
      link.idleTicks = 0
      if (this.#connections.has(connection)) this.#deps.onFrame(peer, decodeFrame(bytes))
    }
    connection.onMessage(onMessage, 'borrowed', MESSAGE_BYTES_LIMIT)
    return peer
  }

  /** Closes the connections that have too much data queued, have been superseded, or are idle. */
  tick(ticks = 1): void {
    // Visit the shortest queues first, so that the longest ones are those that exceed the total limit.
    const queued = (link: PeerLink): number => link.connection.queuedBytes()
    const links = [...this.#byPeer.values()].flat().sort((a, b) => queued(a) - queued(b))

    let allBytes = 0
    for (const link of links) {
      allBytes += queued(link)
      if (allBytes > QUEUED_BYTES_MAX || queued(link) > PEER_QUEUED_BYTES_MAX) {
        this.#lose(link, 'the peer reads too slowly')
      } else if (this.#isSuperseded(link)) {
        this.#closeLink(link)
      } else {
        link.idleTicks += ticks
        const isIdle = link.idleTicks > IDLE_TICKS[link.side] && !this.#deps.isAwaited?.(link.peer)
        if (isIdle) this.#closeLink(link)
      }
    }
  }

  /** Closes the peer's connections without calling `onLost`. */
  drop(peer: string): void {
    for (const link of this.#byPeer.get(peer) ?? []) this.#closeLink(link)
  }

  close(): void {
    for (const peer of this.#byPeer.keys()) this.drop(peer)
    this.#closing.abort()
  }

  /**
   * Returns true if a connection is silent while the same peer has a working one, as after the peer has
   * dialled again. The silent one must be closed, or frames would still be sent on it.
   */
  #isSuperseded({ peer, connection }: PeerLink): boolean {
    return (
      connection.isSilent() && this.#byPeer.get(peer)?.some((other) => !other.connection.isSilent()) === true
    )
  }

  /** Queues a frame until the peer is connected, and starts a dial unless one is under way. */
  #sendAfterDial(peer: string, bytes: Uint8Array): void {
    const isDialling = this.#waiting.has(peer)
    if (!isDialling && (this.#closing.signal.aborted || this.count >= CONNECTIONS_MAX)) return

    const waiting = this.#waiting.get(peer) ?? { frames: [], bytes: 0 }
    if (waiting.bytes + bytes.length > WAITING_BYTES_MAX) return
    waiting.bytes += bytes.length
    waiting.frames.push(bytes)
    this.#waiting.set(peer, waiting)

    if (!isDialling) void this.#dial(peer)
  }

  /** Dials a peer, and reports it as lost if that fails or reaches a member with another address. */
  async #dial(peer: string): Promise<void> {
    let cause: unknown = 'the member at that address announces a different address'
    try {
      await this.connect(peer)
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      cause = error
    }

    this.#waiting.delete(peer)
    if (!this.#byPeer.has(peer) && !this.#closing.signal.aborted) this.#deps.onLost(peer, cause)
  }

  /** Closes a failed connection, and reports the peer as lost if that was its last one and was recently used. */
  #lose(link: PeerLink, cause: unknown): void {
    if (!this.#connections.has(link.connection)) return
    this.#closeLink(link)

    const wasInUse = link.idleTicks < IDLE_TICKS.dialled / 2
    if (wasInUse && !this.#byPeer.has(link.peer)) this.#deps.onLost(link.peer, cause ?? 'connection closed')
  }

  #closeLink(link: PeerLink): void {
    const others = this.#byPeer.get(link.peer)?.filter((other) => other !== link) ?? []
    if (others.length === 0) this.#byPeer.delete(link.peer)
    else this.#byPeer.set(link.peer, others)
    this.#connections.delete(link.connection)
    link.connection.close()
  }
}
