/**
 * `WebSocketClient` and `WebSocketServer` over the simulated network, which preserves message boundaries, so
 * no framing is needed.
 */
import { joinParts } from '#base/lib/bytes.ts'
import { collectBody, offersUpgrade } from '#base/io/net/http.ts'
import type { WebSocketClient, WebSocketServer } from '#base/io/net/web-socket.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import type { Scheduled } from '#sim/world/scheduler.ts'
import type { Network } from './network.ts'

/** The real client's interval between comparisons, and the time that it then gives the old connection. */
const COMPARE_MS = 5_000
const GRACE_MS = 2_000
/** A call stands in for the ping, so that a paused node does not respond. */
const PING = '{"jsonrpc":"2.0","id":0,"method":"eth_chainId","params":[]}'

/**
 * Creates a client that, like the real one, gives up a silent connection if a new one gets a response, or if the
 * host does not complete a handshake.
 */
export function createWebSocketClient(incarnation: Incarnation, network: Network): WebSocketClient {
  return {
    async connect(url, { timeoutMs }) {
      const end = await network.connect<string>(incarnation, url, timeoutMs)
      let received = 0
      const compare = async (isSilent: () => boolean): Promise<void> => {
        const other = await network.connect<string>(incarnation, url, COMPARE_MS)
        incarnation.after(COMPARE_MS, () => other.close())
        other.onMessage(() => incarnation.after(GRACE_MS, () => isSilent() && end.close()))
        other.send(PING, PING.length)
      }
      const watch = (): Scheduled => {
        const before = received
        const wasSending = end.queuedBytes() > 0
        return incarnation.after(COMPARE_MS, () => {
          const isSilent = (): boolean => received === before
          const onUnreachable = (error: unknown): void => {
            if (hasTimedOut(error) && isSilent()) end.close()
          }
          if (wasSending && isSilent()) compare(isSilent).catch(onUnreachable)
          timer = watch()
        })
      }
      let timer = watch()
      return {
        send: (text) => end.send(text, text.length),
        onMessage: (handler) =>
          end.onMessage((text) => {
            received++
            handler(text)
          }),
        onLost: (handler) => end.onLost(handler),
        close() {
          timer.cancel()
          end.close()
        },
      }
    },
  }
}

/** Returns true if a host has not responded to a handshake. One that refuses it may be finishing its requests. */
function hasTimedOut(error: unknown): boolean {
  return (error as { readonly cause?: { readonly code?: string } }).cause?.code === 'ETIMEDOUT'
}

/**
 * Creates a WebSocket server for handlers of the simulated HTTP server. Each part sent by either end is one
 * message. Close frames are not simulated, so a client sees only the end of the connection.
 */
export function createWebSocketServer(): WebSocketServer {
  return {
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
