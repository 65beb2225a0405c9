/** Fake WebSocket for tests, which records the messages and close frames that the server sends. */
import { fromUtf8, joinParts, utf8 } from '#base/lib/bytes.ts'
import { collectBody } from '#base/io/net/http.ts'
import type { ServedWebSocket } from '#base/io/net/web-socket.ts'

export interface TestSocket extends ServedWebSocket {
  /** The messages sent to the caller, parsed. */
  readonly received: unknown[]
  readonly closed: (readonly [code: number, reason: string])[]
  /** Number of bytes that the caller has not read. */
  unread: number
  /** Makes the caller stop reading until the returned function is called. */
  stall(): () => void
  emitMessage(message: unknown): void
  drain(): void
  disconnect(): void
}

/** The upgrade request that opens a test WebSocket. */
export const UPGRADE = { method: 'GET', headers: {}, remote: '10.0.0.1' }

export function createTestSocket(): TestSocket {
  let onMessage = (_message: Uint8Array): void => {}
  let onLost = (): void => {}
  let onDraining = (): void => {}
  let stalled: Promise<void> | undefined

  const socket: TestSocket = {
    received: [],
    closed: [],
    unread: 0,
    send: (...messages) =>
      void socket.received.push(...messages.map((one) => JSON.parse(fromUtf8(joinParts(one))))),
    sendStream: (body) => void collectBody({ body }).then((message) => socket.send([message])),
    flushed: () => stalled,
    stall() {
      const { promise, resolve } = Promise.withResolvers<void>()
      stalled = promise
      return () => {
        stalled = undefined
        resolve()
      }
    },
    unreadBytes: () => socket.unread,
    onMessage: (handler) => void (onMessage = handler),
    onLost: (handler) => void (onLost = handler),
    onDraining: (handler) => void (onDraining = handler),
    close: (code, reason) => void socket.closed.push([code, reason]),
    emitMessage: (message) =>
      onMessage(utf8(typeof message === 'string' ? message : JSON.stringify(message))),
    drain: () => onDraining(),
    disconnect: () => onLost(),
  }
  return socket
}
