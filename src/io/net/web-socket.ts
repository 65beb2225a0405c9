/** WebSocket as a client of execution clients and as a server of users. */
import type { Parts } from '#lib/bytes.ts'
import type { HttpHead, HttpResponse, HttpUpgrade, WholeBody } from './http.ts'

export interface WebSocketClient {
  /** @throws Fault net/unreachable */
  connect(
    url: string,
    options: { readonly timeoutMs: number; readonly messageBytesMax: number },
  ): Promise<WebSocketConnection>
}

/** Text messages only. */
export interface WebSocketConnection {
  send(text: string): void
  onMessage(handler: (text: string) => void): void
  /** Called once, however it ended. */
  onLost(handler: (cause: unknown) => void): void
  close(): void
}

export interface WebSocketServer {
  /**
   * The answer of an HTTP handler to a request for a WebSocket; any other request is refused. `onConnection` is called when the connection
   * is open, and sets its handlers in that turn.
   */
  accept(
    head: HttpHead,
    onConnection: (connection: ServedWebSocket) => void,
  ): HttpUpgrade | HttpResponse<WholeBody>
  /**
   * Makes messages to many connections cheaper. `run` may only call their `send`. Until `together` returns,
   * `unreadBytes` may lack these messages.
   */
  readonly together: (run: () => void) => void
}

/** The connection of a user. */
export interface ServedWebSocket {
  /** Text messages, in one write. Their bytes must not change afterwards. */
  send(...messages: readonly Parts[]): void
  /** Written and not taken by the client. */
  unreadBytes(): number
  /** Whole messages, text and binary alike. */
  onMessage(handler: (message: Uint8Array) => void): void
  /** Called once, however the connection ended. */
  onLost(handler: () => void): void
  /** The HTTP listener closes. The owner closes the connection soon; without a handler it is closed with code 1001. */
  onDraining(handler: () => void): void
  /** Stops reading from the client for this time. A few messages may still arrive. */
  rest?(delayMs: number): void
  /** Sends a close frame after the queued messages. @param reason at most 123 bytes */
  close(code: number, reason: string): void
}
