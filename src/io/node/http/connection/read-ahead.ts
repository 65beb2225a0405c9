/** The memory of a connection's bytes that no handler has yet. The listener limits it for all connections together. */
import type { Socket } from 'node:net'
import type { RequestReader } from '#io/node/http/message/request-reader.ts'
import type { ConnectionHost } from './host.ts'

export class ReadAhead {
  readonly #socket: Socket
  readonly #reader: RequestReader
  readonly #host: ConnectionHost
  #isClosed = false
  heldBytes = 0

  constructor(socket: Socket, reader: RequestReader, host: ConnectionHost) {
    this.#socket = socket
    this.#reader = reader
    this.#host = host
  }

  /** Keeps the unparsed bytes. A client that sends much ahead of an answer is paused. */
  keep(until: 'answer' | 'moreBytes'): void {
    this.#reader.keep()
    if (until === 'answer' && this.#reader.waitingBytes > this.#host.limits.pipelinedBytesMax)
      this.#socket.pause()
    this.count()
  }

  count(): void {
    const change =
      (this.#isClosed ? 0 : this.#reader.heldBytes + this.#socket.readableLength) - this.heldBytes
    if (change === 0) return
    this.heldBytes += change
    this.#host.onHeld(change)
  }

  drop(): void {
    this.#reader.clear()
    this.count()
    this.readOn()
  }

  /** All further bytes are dropped by the connection. */
  close(): void {
    this.#isClosed = true
    this.drop()
  }

  readOn(): void {
    if (this.#socket.isPaused()) this.#socket.resume()
  }
}
