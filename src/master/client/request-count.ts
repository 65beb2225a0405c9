/**
 * Counts every JSON-RPC request that a master sends to its node. No other role connects to a node, so this is
 * all that Drover sends it, apart from devp2p. The connection pool for forwarded calls counts each of its
 * requests by cause. All other connections are counted here, at their transport, where no new kind of call
 * can be overlooked.
 */
import type { HttpClient } from '#base/io/net/http.ts'
import type { WebSocketClient } from '#base/io/net/web-socket.ts'

/**
 * Why a request is sent:
 * - `forwarded`: a caller's call.
 * - `fetch`: state, a proof or code that a replica lacks.
 * - `backfill`: an old block that a replica adds to its block history.
 * - `check`: a request that accompanies one of those, such as a retry, or whether its block is canonical.
 * - `sample`: a call whose result is compared with a replica's or with that of Drover's EVM.
 * - `follow`: the master's own polls, probes and fetches of blocks.
 */
export type RequestCause = 'forwarded' | 'fetch' | 'backfill' | 'check' | 'sample' | 'follow'

interface Transports {
  readonly http: HttpClient
  readonly webSocket: WebSocketClient
}

/** Wraps the transports so that each HTTP request and each message on a socket calls `onRequest`. */
export function countRequests({ http, webSocket }: Transports, onRequest: () => void): Transports {
  const request: HttpClient['request'] = (url, options) => {
    onRequest()
    return http.request(url, options)
  }

  const connect: WebSocketClient['connect'] = async (url, options) => {
    const connection = await webSocket.connect(url, options)
    return {
      send(text) {
        onRequest()
        connection.send(text)
      },
      onMessage: (handler, throttle, overflow) => connection.onMessage(handler, throttle, overflow),
      onLost: (handler) => connection.onLost(handler),
      close: () => connection.close(),
    }
  }

  return { http: { request }, webSocket: { connect } }
}
