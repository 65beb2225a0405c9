/**
 * Connection pool for the control store: one connection per member, dialled on demand. Used by clients and by
 * the members themselves.
 */
import { greetHost, type GreetParts } from '#net/handshake.ts'
import type { Call, Host } from '#net/handshake-machine.ts'
import { Fault } from '#lib/fault.ts'
import type { Connection, Transport } from '#io/net/transport.ts'
import { type ControlFrame, decodeControlFrame, encodeControlFrame, TOLD } from '#control/codec/frame.ts'
import { CONTROL_VERSIONS } from '#net/versions.ts'
import { CALLS_IN_FLIGHT_MAX, QUEUED_BYTES_MAX } from './limits.ts'
import type { Answers, Refusal, Request } from './requests.ts'

const CONNECT_MS = 1_000
/** Minimum delay before a lost connection is redialled, however many messages are addressed to it. */
const REDIAL_MS = 25

export type ControlCall = Omit<Call, 'door' | 'versions'>

export interface LineParts extends GreetParts {
  readonly transport: Transport
  /** Called after the handshake, before any frame is sent on the new connection. */
  readonly greeted?: (address: string, host: Host) => void
  readonly lost?: (address: string, fault: Fault) => void
}

export class Lines {
  readonly #lines = new Map<string, Line>()
  readonly #call: () => ControlCall
  readonly #parts: LineParts
  #isClosed = false

  constructor(call: () => ControlCall, parts: LineParts) {
    this.#call = call
    this.#parts = parts
  }

  /**
   * Sends a request to the member at `address` and waits for its response.
   *
   * @throws Fault from the network or the handshake, scope/closed, or the member's error with `leader` in its
   *   detail
   */
  async ask<R extends Request>(address: string, request: R, timeoutMs: number): Promise<Answers[R['kind']]> {
    if (this.#isClosed) throw new Fault('scope/closed', 'control store client is closed')
    return (await this.#to(address).ask(request, timeoutMs)) as Answers[R['kind']]
  }

  /** Sends a one-way frame, which may be lost. */
  tell(address: string, frame: ControlFrame): void {
    if (!this.#isClosed) this.#to(address).send(frame)
  }

  flush(): void {
    for (const line of this.#lines.values()) line.flush()
  }

  close(): void {
    this.#isClosed = true
    for (const line of this.#lines.values()) line.end(new Fault('scope/closed', 'connection is closed'))
  }

  #to(address: string): Line {
    const known = this.#lines.get(address)
    if (known !== undefined && !known.isSpent()) return known
    const line = new Line(address, this.#call(), this.#parts)
    this.#lines.set(address, line)
    return line
  }
}

class Line {
  readonly #address: string
  readonly #parts: LineParts
  readonly #asked = new Map<number, (answer: unknown) => void>()
  #connection: Connection | undefined
  /** Frames queued until the handshake completes. */
  #early: { frames: Uint8Array[]; bytes: number } | undefined = { frames: [], bytes: 0 }
  #ended: { readonly fault: Fault; readonly atMs: number } | undefined
  #lastId = TOLD
  #heard = 0

  constructor(address: string, call: ControlCall, parts: LineParts) {
    this.#address = address
    this.#parts = parts
    void this.#connect(call).catch((thrown: unknown) => {
      if (!(thrown instanceof Fault)) throw thrown
      this.end(thrown)
    })
  }

  isSpent(): boolean {
    return this.#ended !== undefined && this.#parts.clock.nowMs() >= this.#ended.atMs + REDIAL_MS
  }

  ask(request: Request, timeoutMs: number): Promise<unknown> {
    if (this.#ended !== undefined) throw this.#ended.fault
    if (this.#asked.size >= CALLS_IN_FLIGHT_MAX)
      throw new Fault('control/busy', `too many pending requests to ${this.#address}`)
    this.#lastId = (this.#lastId % 0xffff_ffff) + 1
    const [id, heard] = [this.#lastId, this.#heard]
    return new Promise((resolve, reject) => {
      const timer = this.#parts.clock.after(timeoutMs, () => {
        const fault = new Fault(
          'net/timeout',
          `${this.#address} did not respond within ${Math.round(timeoutMs)} ms`,
        )
        this.#asked.get(id)?.(fault)
        // Close a silent connection, because TCP may take minutes to detect a dead peer. The handshake has
        // its own deadline.
        if (this.#heard === heard && this.#early === undefined) this.end(fault)
      })
      this.#asked.set(id, (answer) => {
        timer.cancel()
        this.#asked.delete(id)
        if (answer instanceof Fault) reject(answer)
        else resolve(answer)
      })
      this.send({ id, content: request })
    })
  }

  send(message: ControlFrame): void {
    if (this.#ended !== undefined) return
    if ((this.#early?.bytes ?? this.#connection?.queuedBytes() ?? 0) > QUEUED_BYTES_MAX)
      return this.end(
        new Fault('net/lost', `send queue to ${this.#address} is full: the peer is not reading`),
      )
    const frame = encodeControlFrame(message)
    if (this.#early === undefined) return this.#connection?.send(frame)
    this.#early.frames.push(frame)
    this.#early.bytes += frame.length
  }

  flush(): void {
    this.#connection?.flush?.()
  }

  end(fault: Fault): void {
    if (this.#ended !== undefined) return
    this.#ended = { fault, atMs: this.#parts.clock.nowMs() }
    this.#early = undefined
    this.#connection?.close()
    for (const settle of this.#asked.values()) settle(fault)
    this.#parts.lost?.(this.#address, fault)
  }

  async #connect(call: ControlCall): Promise<void> {
    const connection = await this.#parts.transport.connect(this.#address, { timeoutMs: CONNECT_MS })
    if (this.#ended !== undefined) return connection.close()
    this.#connection = connection
    const take = (host: Host): void => {
      this.#parts.greeted?.(this.#address, host)
      connection.onMessage((bytes) => this.#hear(bytes), 'lent')
      connection.onLost((cause) =>
        this.end(new Fault('net/lost', `lost connection to ${this.#address}`, {}, { cause })),
      )
      for (const frame of this.#early?.frames ?? []) connection.send(frame)
      this.#early = undefined
      this.#heard++
    }
    await greetHost(
      connection,
      { ...call, door: 'control', versions: CONTROL_VERSIONS },
      { ...this.#parts, take },
    )
  }

  #hear(bytes: Uint8Array): void {
    const { id, content } = decodeControlFrame(bytes)
    const error = (content as Partial<Refusal> | null)?.error
    const fault = error && new Fault(error.code, error.message, { leader: error.leader })
    this.#heard++
    if (id === TOLD && fault !== undefined) this.end(fault)
    else this.#asked.get(id)?.(fault ?? content)
  }
}
