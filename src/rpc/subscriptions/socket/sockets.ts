/** WebSockets on the port of HTTP: a request to upgrade opens a session, any other one goes to the HTTP handler. */
import {
  type HttpHandler,
  type HttpRequest,
  type HttpResponse,
  type HttpUpgrade,
  offersUpgrade,
} from '#io/net/http.ts'
import type { ServedWebSocket, WebSocketServer } from '#io/net/web-socket.ts'
import { sessionParts, type SocketParts, SocketSession } from './socket-session.ts'

/** Gives the socket and the parts that a session uses in place of these. */
type SocketGuard = (
  request: HttpRequest,
  ...own: [ServedWebSocket, SocketParts]
) => [ServedWebSocket, SocketParts]

export function withSockets(
  http: HttpHandler,
  parts: SocketParts,
  server: WebSocketServer,
  guard: SocketGuard = (_request, ...own) => own,
): HttpHandler<HttpResponse | HttpUpgrade> {
  const { connections } = parts.metrics
  const shared = sessionParts(parts, server.together)
  let open = 0
  return (request) => {
    if (request.target !== '/' || !offersUpgrade(request, 'websocket')) return http(request)
    return server.accept(request, (socket) => {
      connections.set(++open)
      const gate = parts.gate.messagesOf(request)
      const [guarded, own] = guard(request, socket, parts)
      new SocketSession(guarded, gate, own === parts ? shared : { ...shared, ...own }, () =>
        connections.set(--open),
      )
    })
  }
}
