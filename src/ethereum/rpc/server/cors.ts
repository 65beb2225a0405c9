/** Cross-origin resource sharing (CORS) for a gateway's public port (docs/operations/security.md#browsers-and-origins). */
import type { CorsHeaders, HttpResponse } from '#base/io/net/http.ts'
import { Fault } from '#base/lib/fault.ts'
import type { OptionTable } from '#base/lib/options.ts'
import { type AllowedOrigins, isOriginPattern, ORIGIN_FORMS, OriginList } from '#base/lib/origins.ts'

const EXPOSED_HEADERS =
  'X-Block-Number, X-Block-Hash, X-Verified-Number, X-Session, X-Consistency, X-Drover-Forwarded, X-Drover-Condition, X-Drover-Explain, X-Drover-Sources, X-Request-Id, Retry-After'

export const corsOptions = {
  corsOrigins: {
    flag: 'cors-origins',
    type: 'list',
    default: '',
    value: 'origin,...',
    group: 'JSON-RPC',
    help: "Origins of the web pages that may use the public port, as in https://*.example.com, or * for all (default: none, but WebSockets from this machine's name or localhost)",
  },
} as const satisfies OptionTable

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

/**
 * Returns the origins that may open a WebSocket without being in `--cors-origins`. As in geth, these are
 * localhost and this machine's name if that list is empty, and otherwise none.
 */
export function socketOriginsOf(corsOrigins: readonly string[], hostname: string): OriginList {
  const hosts = corsOrigins.length === 0 ? ['localhost', hostname] : []
  return new OriginList(hosts.map((host) => `http://${host}:*`).filter(isOriginPattern))
}

/** Creates the function with which an HTTP server adds CORS headers to all its responses. */
export function createCorsHeaders(origins: AllowedOrigins): CorsHeaders {
  type Headers = HttpResponse['headers']
  // Reuse the last result, because responses for the same block share one headers object, and the server
  // caches the text of that object by identity.
  let last:
    | { readonly given: Headers; readonly allowed: string | undefined; readonly all: Headers }
    | undefined

  const allowedOriginFor = (origin: string | undefined): string | undefined => {
    if (origins.allowsAll) return '*'
    return origins.allows(origin) ? origin : undefined
  }

  return (given, origin) => {
    const allowed = allowedOriginFor(origin)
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
