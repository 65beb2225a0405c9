/**
 * `WebSocketClient` and `WebSocketServer` over the simulated network, which preserves message boundaries, so
 * no framing is needed.
 */
import { joinParts } from '#base/lib/bytes.ts'
import { collectBody, offersUpgrade } from '#base/io/net/http.ts'
import type { WebSocketClient, WebSocketServer } from '#base/io/net/web-socket.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import type { Network } from './network.ts'

export function createWebSocketClient(incarnation: Incarnation, network: Network): WebSocketClient {
  return {
    async connect(url, { timeoutMs }) {
      const end = await network.connect<string>(incarnation, url, timeoutMs)
      return {
        send: (text) => end.send(text, text.length),
        onMessage: (handler) => end.onMessage(handler),
        onLost: (handler) => end.onLost(handler),
        close: () => end.close(),
      }
    },
  }
}

/**
 * Creates a WebSocket server for handlers of the simulated HTTP server. Each part sent by either end is one
 * message. Close frames are not simulated, so a client sees only the end of the connection.
 */
export function createWebSocketServer(): WebSocketServer {
  return {
    batchWrites: (run) => run(),
    accept(head, onConnection) {
      if (!offersUpgrade(head, 'websocket')) return { status: 426, headers: {}, body: '' }
      return {
        status: 101,
        headers: {},
        protocol: 'websocket',
        upgrade(socket) {
          let onMessage = (_message: Uint8Array): void => {}
          let onLost = (): void => {}
          let onDraining = (): void => socket.end()
          onConnection({
            send: (message) => void socket.write([joinParts(message)]),
            sendStream: (body) =>
              void collectBody({ body }).then(
                (message) => socket.write([message]),
                () => socket.end(),
              ),
            flushed: () => undefined,
            unreadBytes: () => socket.unreadBytes(),
            onMessage: (handler) => void (onMessage = handler),
            onLost: (handler) => void (onLost = handler),
            onDraining: (handler) => void (onDraining = handler),
            close: () => socket.end(),
          })
          return {
            onBytes: (bytes) => onMessage(bytes),
            onWritable() {},
            onDraining: () => onDraining(),
            onClosed: () => onLost(),
          }
        },
      }
    },
  }
}
