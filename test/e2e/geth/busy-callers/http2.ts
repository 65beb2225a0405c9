/**
 * A minimal HTTP/2 caller (RFC 9113), which keeps as many streams open as the server allows. It writes its own
 * frames, because the one in node:http2 can crash its process when it cancels and disconnects this often.
 */
import type { Socket } from 'node:net'
import type { Request } from './draw.ts'

const PREFACE = 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n'
const TYPE = { data: 0, headers: 1, reset: 3, settings: 4, ping: 6, windowUpdate: 8 } as const
const FLAG = { endStream: 1, ack: 1, endHeaders: 4 } as const
const SETTING = { maxConcurrentStreams: 3, initialWindowSize: 4 } as const
const CANCEL = 8
const HEADER_BYTES = 9
const PAYLOAD_BYTES_MAX = 16_384
const DEFAULT_WINDOW_BYTES = 65_535
/** More than any response, so that only the connection's window has to be renewed. */
const STREAM_WINDOW_BYTES = 2 ** 30

interface Stream {
  readonly isCancelled: boolean
  readonly received: Buffer[]
  unsent: Buffer
  windowBytes: number
}

/** Sends requests on a new connection, and closes it when each has ended. Pass it all that the socket reads. */
export class Http2Caller {
  /** The bodies of the complete responses. */
  readonly bodies: string[] = []
  readonly #socket: Socket
  readonly #unsent: Request[]
  readonly #streams = new Map<number, Stream>()
  #input: Buffer = Buffer.alloc(0)
  #nextId = 1

  /** The server's limits. No stream is opened before its settings have arrived. */
  #streamsMax = 0
  #streamWindowBytes = DEFAULT_WINDOW_BYTES
  #windowBytes = DEFAULT_WINDOW_BYTES

  constructor(socket: Socket, requests: readonly Request[]) {
    this.#socket = socket
    this.#unsent = requests.toReversed()
    socket.write(PREFACE)
    this.#write(TYPE.settings, 0, 0, Buffer.of(0, SETTING.initialWindowSize, ...uint32(STREAM_WINDOW_BYTES)))
    this.#write(TYPE.windowUpdate, 0, 0, uint32(16 * DEFAULT_WINDOW_BYTES))
  }

  /** True once the server's settings have arrived, and the first requests have been sent. */
  get hasStarted(): boolean {
    return this.#nextId > 1
  }

  onBytes(bytes: Buffer): void {
    this.#input = Buffer.concat([this.#input, bytes])
    while (this.#input.length >= HEADER_BYTES) {
      const end = HEADER_BYTES + this.#input.readUIntBE(0, 3)
      if (this.#input.length < end) break
      this.#onFrame(this.#input.subarray(0, end))
      this.#input = this.#input.subarray(end)
    }

    this.#socket.cork()
    this.#send()
    this.#socket.uncork()
    if (this.#streams.size + this.#unsent.length === 0) this.#socket.destroy()
  }

  #onFrame(frame: Buffer): void {
    const type = frame.readUInt8(3)
    const flags = frame.readUInt8(4)
    const id = frame.readUInt32BE(5)
    const payload = frame.subarray(HEADER_BYTES)
    const stream = this.#streams.get(id)

    switch (type) {
      case TYPE.settings:
        if (flags !== FLAG.ack) this.#onSettings(payload)
        return
      case TYPE.ping:
        if (flags !== FLAG.ack) this.#write(TYPE.ping, FLAG.ack, 0, payload)
        return
      case TYPE.windowUpdate:
        if (id === 0) this.#windowBytes += payload.readUInt32BE()
        else if (stream !== undefined) stream.windowBytes += payload.readUInt32BE()
        return
      case TYPE.reset:
        this.#streams.delete(id)
        return
      case TYPE.data:
        stream?.received.push(payload)
        if (payload.length > 0) this.#write(TYPE.windowUpdate, 0, 0, uint32(payload.length))
    }

    const isLast = type <= TYPE.headers && (flags & FLAG.endStream) !== 0
    if (stream === undefined || !isLast) return
    this.bodies.push(Buffer.concat(stream.received).toString())
    this.#streams.delete(id)
  }

  #onSettings(payload: Buffer): void {
    for (let at = 0; at < payload.length; at += 6) {
      const setting = payload.readUInt16BE(at)
      if (setting === SETTING.maxConcurrentStreams) this.#streamsMax = payload.readUInt32BE(at + 2)
      if (setting === SETTING.initialWindowSize) this.#streamWindowBytes = payload.readUInt32BE(at + 2)
    }
    this.#write(TYPE.settings, FLAG.ack, 0, Buffer.alloc(0))
  }

  /** Continues the open requests and begins new ones, as far as the server's limits allow. */
  #send(): void {
    for (const [id, stream] of this.#streams) this.#sendBody(id, stream)

    while (this.#streams.size < this.#streamsMax && this.#windowBytes > 0) {
      const request = this.#unsent.pop()
      if (request === undefined) return

      const id = this.#nextId
      const unsent = Buffer.from(JSON.stringify(request.body))
      const stream = {
        isCancelled: request.isCancelled,
        received: [],
        unsent,
        windowBytes: this.#streamWindowBytes,
      }
      this.#nextId += 2
      this.#streams.set(id, stream)
      this.#write(TYPE.headers, FLAG.endHeaders, id, headersOf(unsent.length))
      this.#sendBody(id, stream)
    }
  }

  #sendBody(id: number, stream: Stream): void {
    for (;;) {
      const bytes = Math.min(stream.unsent.length, stream.windowBytes, this.#windowBytes, PAYLOAD_BYTES_MAX)
      if (bytes === 0) break

      const flags = bytes === stream.unsent.length ? FLAG.endStream : 0
      this.#write(TYPE.data, flags, id, stream.unsent.subarray(0, bytes))
      stream.unsent = stream.unsent.subarray(bytes)
      stream.windowBytes -= bytes
      this.#windowBytes -= bytes
    }

    if (stream.unsent.length > 0 || !stream.isCancelled) return
    this.#write(TYPE.reset, 0, id, uint32(CANCEL))
    this.#streams.delete(id)
  }

  #write(type: number, flags: number, id: number, payload: Buffer): void {
    this.#socket.write(
      Buffer.concat([uint32(payload.length).subarray(1), Buffer.of(type, flags), uint32(id), payload]),
    )
  }
}

/** Encodes the headers of a POST to `/`, with the names in HPACK's static table (RFC 7541, appendix A). */
function headersOf(bodyBytes: number): Buffer {
  const literal = (name: readonly number[], value: string): number[] => [
    ...name,
    value.length,
    ...Buffer.from(value),
  ]
  return Buffer.of(
    ...[0x83, 0x86, 0x84], // method, scheme and path
    ...literal([0x01], 'localhost'),
    ...literal([0x0f, 0x10], 'application/json'),
    ...literal([0x0f, 0x0d], String(bodyBytes)),
  )
}

function uint32(value: number): Buffer {
  const bytes = Buffer.alloc(4)
  bytes.writeUInt32BE(value)
  return bytes
}
