/**
 * Connection pool for the control store: one connection per Raft member, dialled on demand. Used by clients
 * and by the members themselves.
 *
 * A *frame* here is one message on a connection: a request, a response, or a one-way message that gets no
 * response.
 */
import { dial, type DialDeps } from '#cluster/net/dial.ts'
import type { PeerConnection } from '#cluster/net/heartbeat.ts'
import type { RoundTripView } from '#cluster/net/round-trip.ts'
import type { ServiceRequest, ServerInfo } from '#cluster/net/handshake-machine.ts'
import { Fault, messageOf, toFaultCode } from '#base/lib/fault.ts'
import {
  type ControlFrame,
  decodeControlFrame,
  encodeControlFrame,
  ONE_WAY_ID,
} from '#cluster/control/codec/frame.ts'
import { CONTROL_VERSIONS } from '#cluster/net/versions.ts'
import { CALLS_IN_FLIGHT_MAX, QUEUED_BYTES_MAX } from './limits.ts'
import type { ResponseMap, ErrorReply, ControlRequest } from './requests.ts'

/** Minimum delay before a lost connection is redialled, however many messages are addressed to it. */
const REDIAL_MS = 25

/** What a client presents in the handshake: its role, name, cluster and secret. */
export type ControlCredentials = Omit<ServiceRequest, 'service' | 'versions'>

export interface ConnectionPoolDeps extends DialDeps {
  /** Called after the handshake, before any frame is sent on the new connection. */
  readonly onHandshake?: (address: string, host: ServerInfo) => void
  readonly onLost?: (address: string, fault: Fault) => void
}

/** Sends requests to single members, without discovery or retries. */
export class ConnectionPool {
  readonly #connections = new Map<string, MemberConnection>()
  readonly #credentials: () => ControlCredentials
  readonly #deps: ConnectionPoolDeps
  #isClosed = false

  constructor(credentials: () => ControlCredentials, deps: ConnectionPoolDeps) {
    this.#credentials = credentials
    this.#deps = deps
  }

  /**
   * Sends a request to the member at `address` and waits for its response.
   *
   * @throws Fault from the network or the handshake, scope/closed, or the member's error with `leader` in its
   *   detail
   */
  async request<R extends ControlRequest>(
    address: string,
    request: R,
    timeoutMs: number,
  ): Promise<ResponseMap[R['kind']]> {
    if (this.#isClosed) throw new Fault('scope/closed', 'control store client is closed')
    return (await this.#connectionTo(address).request(request, timeoutMs)) as ResponseMap[R['kind']]
  }

  /** Sends a one-way frame, which may be lost. */
  send(address: string, frame: ControlFrame): void {
    if (!this.#isClosed) this.#connectionTo(address).send(frame)
  }

  /** Returns the round trip to the member at `address`, if it is connected. */
  roundTripTo(address: string): RoundTripView | undefined {
    return this.#connections.get(address)?.roundTrip
  }

  flush(): void {
    for (const connection of this.#connections.values()) connection.flush()
  }

  close(): void {
    this.#isClosed = true
    for (const connection of this.#connections.values())
      connection.end(new Fault('scope/closed', 'connection is closed'))
  }

  #connectionTo(address: string): MemberConnection {
    const known = this.#connections.get(address)
    if (known !== undefined && !known.canRedial()) return known

    // Drop all ended connections, because the entries of former members would otherwise never be replaced.
    for (const [other, ended] of this.#connections) if (ended.canRedial()) this.#connections.delete(other)

    const connection = new MemberConnection(address, this.#credentials(), this.#deps)
    this.#connections.set(address, connection)
    return connection
  }
}

/** One connection to a member, from the start of dialling until it ends. The pool then replaces it. */
class MemberConnection {
  readonly #address: string
  readonly #deps: ConnectionPoolDeps
  /** For each open request id, the function that settles it with a response or a Fault. */
  readonly #pending = new Map<number, (response: unknown) => void>()
  readonly #closing = new AbortController()

  #connection: PeerConnection | undefined
  /** Frames queued until the handshake completes. */
  #queued: { frames: Uint8Array[]; bytes: number } | undefined = { frames: [], bytes: 0 }
  #ended: { readonly fault: Fault; readonly atMs: number } | undefined
  #lastId = ONE_WAY_ID

  constructor(address: string, credentials: ControlCredentials, deps: ConnectionPoolDeps) {
    this.#address = address
    this.#deps = deps
    void this.#connect(credentials).catch((error: unknown) => {
      if (!(error instanceof Fault)) throw error
      this.end(error)
    })
  }

  get roundTrip(): RoundTripView | undefined {
    return this.#ended === undefined ? this.#connection?.roundTrip : undefined
  }

  canRedial(): boolean {
    return this.#ended !== undefined && this.#deps.clock.nowMs() >= this.#ended.atMs + REDIAL_MS
  }

  request(request: ControlRequest, timeoutMs: number): Promise<unknown> {
    if (this.#ended !== undefined) throw this.#ended.fault
    if (this.#pending.size >= CALLS_IN_FLIGHT_MAX)
      throw new Fault('control/busy', `too many pending requests to ${this.#address}`)

    // Ids wrap around within 32 bits and skip 0, which marks one-way frames.
    this.#lastId = (this.#lastId % 0xffff_ffff) + 1
    const id = this.#lastId

    return new Promise((resolve, reject) => {
      const timer = this.#deps.clock.after(timeoutMs, () => {
        const fault = new Fault(
          'net/timeout',
          `${this.#address} did not respond within ${Math.round(timeoutMs)} ms`,
        )
        this.#pending.get(id)?.(fault)
      })
      this.#pending.set(id, (response) => {
        timer.cancel()
        this.#pending.delete(id)
        if (response instanceof Fault) reject(response)
        else resolve(response)
      })

      this.send({ id, content: request })
    })
  }

  send(message: ControlFrame): void {
    if (this.#ended !== undefined) return

    const queuedBytes = this.#queued?.bytes ?? this.#connection?.queuedBytes() ?? 0
    if (queuedBytes > QUEUED_BYTES_MAX)
      return this.end(
        new Fault('net/lost', `send queue to ${this.#address} is full: the peer is not reading`),
      )

    const frame = encodeControlFrame(message)
    if (this.#queued === undefined) return this.#connection?.send(frame)
    this.#queued.frames.push(frame)
    this.#queued.bytes += frame.length
  }

  flush(): void {
    this.#connection?.flush?.()
  }

  end(fault: Fault): void {
    if (this.#ended !== undefined) return

    this.#ended = { fault, atMs: this.#deps.clock.nowMs() }
    this.#queued = undefined
    this.#closing.abort()

    for (const settle of this.#pending.values()) settle(fault)
    this.#deps.onLost?.(this.#address, fault)
  }

  #connect(credentials: ControlCredentials): Promise<void> {
    const address = this.#address
    const take = (connection: PeerConnection, host: ServerInfo): void => {
      this.#connection = connection
      this.#deps.onHandshake?.(address, host)

      connection.onMessage((bytes) => this.#onMessage(bytes), 'borrowed')
      connection.onLost((cause) => {
        const reason = cause === undefined ? 'the member closed it' : messageOf(cause)
        this.end(new Fault('net/lost', `lost connection to ${address}: ${reason}`, {}, { cause }))
      })

      for (const frame of this.#queued?.frames ?? []) connection.send(frame)
      this.#queued = undefined
    }

    const target = { ...credentials, address, service: 'control', versions: CONTROL_VERSIONS } as const
    return dial(target, { ...this.#deps, take }, this.#closing.signal)
  }

  #onMessage(bytes: Uint8Array): void {
    const { id, content } = decodeControlFrame(bytes)
    const error = (content as Partial<ErrorReply> | null)?.error
    const fault = error && new Fault(toFaultCode(error.code), error.message, { leader: error.leader })

    // An error that belongs to no request means that the member has rejected the whole connection.
    if (id === ONE_WAY_ID && fault !== undefined) this.end(fault)
    else this.#pending.get(id)?.(fault ?? content)
  }
}
