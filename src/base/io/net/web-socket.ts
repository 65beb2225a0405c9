/** WebSocket interfaces: a client for connections to nodes, and a server for JSON-RPC callers. */
import type { ByteStream } from '#base/lib/byte-stream.ts'
import type { ByteParts } from '#base/lib/bytes.ts'
import type { HttpHead, HttpResponse, HttpUpgrade, BufferedBody, Overflow, Throttle } from './http.ts'

export interface WebSocketClient {
  /**
   * Opens a connection.
   *
   * @throws Fault net/unreachable
   */
  connect(
    url: string,
    options: { readonly timeoutMs: number; readonly messageBytesMax: number },
  ): Promise<WebSocketConnection>
}

/** A client connection. It carries text messages only. */
export interface WebSocketConnection {
  send(text: string): void
  /**
   * Sets the handler for complete messages.
   *
   * @param throttle receives the size of each read, and can pause reading
   * @param overflow opens a sink that receives a message over `messageBytesMax` piece by piece, instead of
   *   `handler`
   */
  onMessage(handler: (text: string) => void, throttle?: Throttle, overflow?: Overflow): void
  /** Sets a handler that is called once when the connection ends for any reason. */
  onLost(handler: (cause: unknown) => void): void
  close(): void
}

export interface WebSocketServer {
  /**
   * Returns the HTTP response to a WebSocket upgrade request, and rejects any other request. `onConnection`
   * is called once the connection is open and must set its handlers synchronously.
   */
  accept(
    head: HttpHead,
    onConnection: (connection: ServedWebSocket) => void,
  ): HttpUpgrade | HttpResponse<BufferedBody>
}

/** The server side of a caller's connection. */
export interface ServedWebSocket {
  /** Sends text messages in order, at the caller's pace. Their bytes must not be modified afterwards. */
  send(...messages: readonly ByteParts[]): void
  /**
   * Sends one text message as it is produced. The stream is cancelled if the connection ends, and its failure
   * closes the connection with code 1011.
   */
  sendStream(message: ByteStream): void
  /**
   * Returns undefined if the caller keeps up. Otherwise returns a promise that resolves when the caller has
   * accepted the messages sent so far, or when the connection ends.
   */
  flushed(): Promise<void> | undefined
  /** Returns the bytes that were written but not yet accepted by the caller. */
  unreadBytes(): number
  /** Sets the handler for complete messages, text or binary. */
  onMessage(handler: (message: Uint8Array) => void): void
  /** Sets a handler that is called once when the connection ends for any reason. */
  onLost(handler: () => void): void
  /**
   * Sets the handler for the shutdown of the HTTP listener; it must close the connection soon. Without a
   * handler the connection is closed with code 1001.
   */
  onDraining(handler: () => void): void
  /**
   * Tells the server how much memory the application uses for messages that it has received but not handled
   * yet. The server counts it towards its limit on the received data of all WebSockets, and pauses reading
   * from this caller while the amount is large and the caller keeps up with its responses.
   */
  setBacklog?(bytes: number): void
  /** Stops reading from the caller for this time. A few messages may still arrive. */
  pauseReads?(delayMs: number): void
  /**
   * Sends a close frame after the queued messages.
   *
   * @param reason at most 123 bytes
   */
  close(code: number, reason: string): void
}
