/**
 * Cross-origin resource sharing (CORS) for the JSON-RPC ports (docs/operations/security.md#browsers-and-origins). As in geth, an
 * HTTP request from another origin is served without CORS headers, and a WebSocket from one is rejected, because
 * browsers apply no CORS to WebSockets.
 */
import { type CorsHeaders, type HttpHandler, type HttpResponse, offersUpgrade } from '#io/net/http.ts'
import { Fault } from '#lib/fault.ts'
import type { OptionTable } from '#lib/options.ts'
import { isOriginPattern, ORIGIN_FORMS, OriginList } from '#lib/origins.ts'
import { text } from './http.ts'

const EXPOSED_HEADERS =
  'X-Block-Number, X-Block-Hash, X-Verified-Number, X-Session, X-Consistency, X-Drover-Forwarded, X-Drover-Condition, X-Drover-Explain, X-Request-Id, Retry-After'

export const corsOptions = {
  corsOrigins: {
    flag: 'cors-origins',
    type: 'list',
    default: '*',
    value: 'origin,...',
    group: 'JSON-RPC',
    help: 'Origins of the web pages that may use HTTP and WebSockets, as in https://*.example.com. An empty list allows none',
  },
} as const satisfies OptionTable

export type AllowedOrigins = Pick<OriginList, 'allowsAll' | 'allows'>

/**
 * Parses `--cors-origins`.
 *
 * @throws Fault options/invalid
 */
export function parseCorsOrigins({ corsOrigins }: { readonly corsOrigins: readonly string[] }): OriginList {
  const invalid = corsOrigins.find((pattern) => !isOriginPattern(pattern))
  if (invalid === undefined) return new OriginList(corsOrigins)
  throw new Fault(
    'options/invalid',
    `--cors-origins has "${invalid}", but each entry must be ${ORIGIN_FORMS}`,
  )
}

/** Creates the function with which an HTTP server adds CORS headers to all its responses. */
export function createCorsHeaders(origins: AllowedOrigins): CorsHeaders {
  type Headers = HttpResponse['headers']
  // Responses for the same block share one headers object, and the server caches its text by identity.
  let last:
    | { readonly given: Headers; readonly allowed: string | undefined; readonly all: Headers }
    | undefined
  return (given, origin) => {
    const allowed = origins.allowsAll ? '*' : origins.allows(origin) ? origin : undefined
    if (last?.given === given && last.allowed === allowed) return last.all
    const all: Record<string, string> = { ...given }
    if (allowed !== undefined) {
      all['access-control-allow-origin'] = allowed
      all['access-control-expose-headers'] = EXPOSED_HEADERS
    }
    if (!origins.allowsAll) all['vary'] = given['vary'] === undefined ? 'Origin' : `${given['vary']}, Origin`
    last = { given, allowed, all }
    return all
  }
}

/** Wraps a handler so that it rejects WebSockets from other origins. One without an `Origin` is admitted. */
export function checkSocketOrigins<Result>(
  inner: HttpHandler<Result>,
  origins: AllowedOrigins,
): HttpHandler<Result | HttpResponse> {
  if (origins.allowsAll) return inner
  return (request) => {
    const { origin } = request.headers
    return origin !== undefined && offersUpgrade(request, 'websocket') && !origins.allows(origin)
      ? text(403, 'origin not allowed: the operator can add it to --cors-origins')
      : inner(request)
  }
}
