/**
 * Accounts for the bytes that a connection has read but not yet passed to a handler. The listener limits the
 * total over all connections.
 */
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

  /** Retains the unparsed bytes. Pauses the socket if the client pipelines too much ahead of a response. */
  keep(until: 'response' | 'moreBytes'): void {
    this.#reader.keep()
    if (until === 'response' && this.#reader.unparsedBytes > this.#host.limits.pipelinedBytesMax)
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
    this.resume()
  }

  /** Stops accounting. The connection discards all further bytes. */
  close(): void {
    this.#isClosed = true
    this.drop()
  }

  resume(): void {
    if (this.#socket.isPaused()) this.#socket.resume()
  }
}
