/**
 * A member's connection pool, keyed by peer address.
 *
 * Sending to a peer without a connection dials one. The dialling side closes idle connections, so only those
 * to neighbours stay open. If two peers dial each other simultaneously, both send on the same connection, and
 * the other one times out as idle.
 */
import { greetHost, type GreetParts } from '#net/handshake.ts'
import type { Own } from '#net/handshake-machine.ts'
import { Fault } from '#lib/fault.ts'
import type { Connection, Transport } from '#io/net/transport.ts'
import { MEMBERS_MAX } from '#gossip/codec/facts.ts'
import { PROBE_TIMEOUT_MS, TICK_MS } from '#gossip/limits.ts'
import { addressSchema, parseGossip } from '#gossip/codec/facts.ts'
import { decodeFrame, encodeFrame, type Frame } from '#gossip/codec/frames.ts'
import { OVERLAY_VERSIONS } from '#net/versions.ts'

/** Largest gossip message; a larger one closes the connection. */
const MESSAGE_BYTES_LIMIT = 6 << 20
/** Gossip connections, including short-lived ones; further ones are closed. */
export const CONNECTIONS_MAX = MEMBERS_MAX
/** Send queues of all peers together, a quarter of it per peer; the longest queue is disconnected. */
const QUEUED_BYTES_MAX = 32 << 20
/** Limits the frames queued for a pending dial. Further frames are dropped, which the protocols tolerate. */
const WAITING_BYTES_MAX = 64 << 10
const IDLE_TICKS = { dialled: 3_000 / TICK_MS, accepted: 30_000 / TICK_MS }

export interface LinksParts extends GreetParts {
  readonly transport: Transport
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
}

interface Line {
  readonly peer: string
  readonly connection: Connection
  readonly side: keyof typeof IDLE_TICKS
  idleTicks: number
}

export class Links {
  readonly #own: Own & { readonly secret: string | undefined }
  readonly #parts: LinksParts
  /** Frames are sent on a peer's first connection. */
  readonly #lines = new Map<string, readonly Line[]>()
  readonly #waiting = new Map<string, { readonly frames: Uint8Array[]; bytes: number }>()
  /** Includes connections that are still in their handshake. */
  readonly #connections = new Set<Connection>()
  #isClosed = false

  /**
   * @param own this member's identity, which is read again for each dial. Its `name` is the member's address.
   */
  constructor(own: Own & { readonly secret: string | undefined }, parts: LinksParts) {
    this.#own = own
    this.#parts = parts
  }

  /** The number of connections and pending dials. */
  get count(): number {
    return this.#connections.size + this.#waiting.size
  }

  send(peer: string, frame: Frame): void {
    const bytes = encodeFrame(frame)
    this.#parts.onSent?.(bytes.length)
    const line = this.#lines.get(peer)?.[0]
    if (line === undefined) return this.#sendAfterDial(peer, bytes)
    line.idleTicks = 0
    if (line.connection.queuedBytes() <= QUEUED_BYTES_MAX / 4) line.connection.send(bytes)
  }

  /**
   * Connects to `address` and returns the address that the peer announces, which may differ, for example
   * behind a DNS name.
   *
   * @throws Fault handshake/*, net/*, member/malformed
   */
  async call(address: string): Promise<string> {
    if (this.#lines.has(address)) return address
    const connection = await this.#parts.transport.connect(address, {
      timeoutMs: PROBE_TIMEOUT_MS,
    })
    if (this.#isClosed) connection.close()
    this.#connections.add(connection)
    try {
      const call = { ...this.#own, role: 'member', door: 'overlay', versions: OVERLAY_VERSIONS } as const
      return await greetHost(connection, call, {
        ...this.#parts,
        take: ({ name }) => this.take(connection, name, 'dialled'),
      })
    } catch (thrown) {
      this.#connections.delete(connection)
      throw thrown
    }
  }

  /**
   * Adds a connection that has completed its handshake, and returns the peer's address. @throws Fault
   * member/malformed
   */
  take(connection: Connection, name: string, side: Line['side']): string {
    const peer = parseGossip(addressSchema, name)
    const line = { peer, connection, side, idleTicks: 0 }
    if (this.#isClosed || peer === this.#own.name || this.#connections.size >= CONNECTIONS_MAX) {
      this.#end(line)
      return peer
    }
    const others = this.#lines.get(peer) ?? []
    const isDialledByLower = this.#own.name < peer === (side === 'dialled')
    this.#lines.set(peer, isDialledByLower ? [line, ...others] : [...others, line])
    this.#connections.add(connection)
    for (const bytes of this.#waiting.get(peer)?.frames.splice(0) ?? []) connection.send(bytes)
    connection.onLost((cause) => this.#lose(line, cause))
    const onMessage = (bytes: Uint8Array): void => {
      line.idleTicks = 0
      if (this.#connections.has(connection)) this.#parts.onFrame(peer, decodeFrame(bytes))
    }
    connection.onMessage(onMessage, 'lent', MESSAGE_BYTES_LIMIT)
    return peer
  }

  tick(): void {
    const queued = (line: Line): number => line.connection.queuedBytes()
    let allBytes = 0
    for (const line of [...this.#lines.values()].flat().sort((a, b) => queued(a) - queued(b))) {
      allBytes += queued(line)
      if (allBytes > QUEUED_BYTES_MAX || queued(line) > QUEUED_BYTES_MAX / 4)
        this.#lose(line, 'the peer reads too slowly')
      else if (++line.idleTicks > IDLE_TICKS[line.side] && !this.#parts.isAwaited?.(line.peer))
        this.#end(line)
    }
  }

  /** Closes the peer's connections without calling `onLost`. */
  drop(peer: string): void {
    for (const line of this.#lines.get(peer) ?? []) this.#end(line)
  }

  close(): void {
    this.#isClosed = true
    for (const peer of this.#lines.keys()) this.drop(peer)
    for (const connection of this.#connections) connection.close()
  }

  #sendAfterDial(peer: string, bytes: Uint8Array): void {
    const known = this.#waiting.get(peer)
    if (known === undefined && (this.#isClosed || this.count >= CONNECTIONS_MAX)) return
    const waiting = known ?? { frames: [], bytes: 0 }
    if (waiting.bytes + bytes.length > WAITING_BYTES_MAX) return
    waiting.bytes += bytes.length
    waiting.frames.push(bytes)
    this.#waiting.set(peer, waiting)
    if (known === undefined) void this.#dial(peer)
  }

  async #dial(peer: string): Promise<void> {
    let cause: unknown = 'the member at that address announces a different address'
    try {
      await this.call(peer)
    } catch (thrown) {
      if (!(thrown instanceof Fault)) throw thrown
      cause = thrown
    }
    this.#waiting.delete(peer)
    if (!this.#lines.has(peer) && !this.#isClosed) this.#parts.onLost(peer, cause)
  }

  #lose(line: Line, cause: unknown): void {
    if (!this.#connections.has(line.connection)) return
    this.#end(line)
    const wasInUse = line.idleTicks < IDLE_TICKS.dialled / 2
    if (wasInUse && !this.#lines.has(line.peer)) this.#parts.onLost(line.peer, cause ?? 'connection closed')
  }

  #end(line: Line): void {
    const others = this.#lines.get(line.peer)?.filter((other) => other !== line) ?? []
    if (others.length === 0) this.#lines.delete(line.peer)
    else this.#lines.set(line.peer, others)
    this.#connections.delete(line.connection)
    line.connection.close()
  }
}
