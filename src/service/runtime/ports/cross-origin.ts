/**
 * Cross-origin protection, which keeps web pages from using the ports that their visitors can reach
 * (docs/operations/security.md#browsers-and-origins). Every HTTP listener makes these checks first.
 *
 * - On loopback, `Host` must be an IP address or a known name, as with geth's `--http.vhosts`. This prevents DNS
 *   rebinding, in which a site points its own name at the port.
 * - A request with an `Origin` is rejected, unless the listener's option `origins` allows web pages.
 */
import { isIP } from 'node:net'
import { type HttpGate, type HttpHead, type HttpServer, offersUpgrade, plain } from '#base/io/net/http.ts'
import { bindsLoopback } from '#base/io/node/net/own-address.ts'
import { createCorsHeaders } from '#ethereum/rpc/server/cors.ts'

type ListenOptions = Parameters<HttpServer['listen']>[0]

/**
 * Returns a listener's options with these checks in front of its `gate`, the admission control that runs
 * before a body is read. It also adds the CORS headers for its `origins`.
 */
export async function protectListener(
  options: ListenOptions,
  vhosts: readonly string[],
): Promise<ListenOptions> {
  const { host, gate: inner, origins } = options
  const names = new Set(['localhost', host, ...vhosts].map((name) => name.toLowerCase()))
  const checksHost = !names.has('*') && (await bindsLoopback(host))

  // Remember the last `Host` that has passed, because nearly all requests have the same.
  let knownHost: string | undefined

  const gate: Required<HttpGate> = {
    enter(head) {
      const given = head.headers['host']
      const hostRejection = checksHost && given !== knownHost ? checkHost(head, names) : undefined
      if (hostRejection === undefined) knownHost = given

      const reason = hostRejection ?? checkOrigin(head, origins)
      return reason === undefined ? inner?.enter(head) : plain(403, reason)
    },
    grown: (head, bodyBytes) => inner?.grown?.(head, bodyBytes),
    arrived: (head, body) => inner?.arrived?.(head, body),
    isLowOnMemory: (wantedBytes) => inner?.isLowOnMemory?.(wantedBytes) ?? true,
    left: (head) => inner?.left(head),
    shed: () => inner?.shed?.(),
    callerKeyOf: (head) => inner?.callerKeyOf?.(head),
  }

  if (typeof origins !== 'object') return { ...options, gate }
  return { ...options, gate, cors: createCorsHeaders(origins) }
}

/** Returns the reason to reject a request's `Host`, or undefined if it is an IP address or one of `names`. */
function checkHost({ headers: { host } }: HttpHead, names: ReadonlySet<string>): string | undefined {
  if (!host) return undefined // browsers always send one, but HAProxy's health checks do not

  const name = host.replace(/:\d*$/, '').toLowerCase()
  if (names.has(name) || isIP(name.replace(/^\[(.*)\]$/, '$1')) !== 0) return undefined
  return 'invalid host specified: the operator can add its name, without a port, to --vhosts'
}

/**
 * Returns the reason to reject a request's `Origin`, or undefined if it is acceptable. A request without one
 * always passes.
 *
 * @param origins the web pages that may use the port: none if it is undefined, only the port's own with
 * `same-origin`, or else those that it `allows`
 */
function checkOrigin(head: HttpHead, origins: ListenOptions['origins']): string | undefined {
  const { origin, host } = head.headers
  if (origin === undefined) return undefined
  if (origins === undefined) return "origin not allowed: web pages may use only a gateway's public port"

  // Check `Sec-Fetch-Site` as well as `Host`. It survives a proxy that rewrites `Host`, but browsers do not send it over
  // plain HTTP.
  const isSameOrigin = origin.endsWith(`://${host}`) || head.headers['sec-fetch-site'] === 'same-origin'
  if (origins === 'same-origin')
    return isSameOrigin ? undefined : 'origin not allowed: a reverse proxy must preserve the Host header'
  if (origins.allows(origin)) return undefined

  // As in geth, a cross-origin HTTP request from another origin is served without CORS headers, so that wallet extensions
  // work while browsers hide the response from pages. Browsers apply no CORS to a WebSocket, or to a same-origin request
  // from a page that has rebound its own name, so those must be rejected here.
  const isAccepted = offersUpgrade(head, 'websocket') ? origins.ofSockets?.allows(origin) : !isSameOrigin
  return isAccepted ? undefined : 'origin not allowed: the operator can add it to --cors-origins'
}
