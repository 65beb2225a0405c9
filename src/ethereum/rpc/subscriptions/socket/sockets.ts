/** Serves JSON-RPC over WebSockets on the HTTP port. */
import {
  type HttpHandler,
  type HttpRequest,
  type HttpResponse,
  type HttpUpgrade,
  offersUpgrade,
} from '#base/io/net/http.ts'
import type { ServedWebSocket, WebSocketServer } from '#base/io/net/web-socket.ts'
import { sessionDeps, type SocketDeps, SocketSession } from './socket-session.ts'

/** Hook that may replace the socket and dependencies of a new session, based on its upgrade request. */
type SocketGuard = (
  request: HttpRequest,
  ...own: [ServedWebSocket, SocketDeps]
) => [ServedWebSocket, SocketDeps]

/**
 * Wraps an HTTP handler so that a WebSocket upgrade on `/` opens a session. All other requests go to `http`.
 */
export function withSockets(
  http: HttpHandler,
  deps: SocketDeps,
  server: WebSocketServer,
  guard: SocketGuard = (_request, ...own) => own,
): HttpHandler<HttpResponse | HttpUpgrade> {
  const { connections } = deps.metrics
  const shared = sessionDeps(deps)
  let open = 0

  return (request) => {
    const isRoot = request.target === '/' || request.target.startsWith('/?')
    if (!isRoot || !offersUpgrade(request, 'websocket')) return http(request)

    return server.accept(request, (socket) => {
      connections.set(++open)

      // Start the session. Its *gate* admits each message under the limits of the caller that opened the socket.
      // Whatever the guard has replaced is laid over the dependencies that all sessions share.
      const gate = deps.gate.messagesOf(request)
      const [guarded, own] = guard(request, socket, deps)
      const guardedDeps = own === deps ? shared : { ...shared, ...own }
      new SocketSession(guarded, gate, guardedDeps, () => connections.set(--open))
    })
  }
}
