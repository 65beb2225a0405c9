/**
 * Allowlists of web origins (RFC 6454). A pattern is `*`, or `[SCHEME://]HOST[:PORT]` in any case:
 *
 * - With a scheme it names one origin, as in geth's `--http.corsdomain`.
 * - Without one it matches any scheme, and any port unless it has one, as in geth's `--ws.origins`.
 * - The host may contain one `*`, which stands for any part of a host name. The port may be `*`.
 */
import { assert } from './assert.ts'

/** Describes a valid pattern in error messages, after "must be". */
export const ORIGIN_FORMS =
  'an origin without a path and with at most one * in its host, such as https://app.example.com, https://*.example.com, localhost:3000 or *'

const ORIGIN = /^(?:([a-z][a-z\d+.-]*):\/\/)?([\w.*-]+|\[[\da-f:.]+\])(?::(\d{1,5}|\*))?$/
/** The length limit of an origin or a pattern. */
const CHARACTERS_MAX = 300
const DEFAULT_PORTS: Readonly<Record<string, string>> = { http: '80', https: '443' }

/** A parsed origin or pattern. In a pattern, an undefined field matches anything. */
interface Origin {
  readonly scheme: string | undefined
  readonly host: string
  readonly port: string | undefined
}

/** A pattern with a `*` in its host, split into the text before and after the `*`. */
interface Wildcard extends Origin {
  readonly prefix: string
  readonly suffix: string
}

/** Returns true if the text is a valid pattern. */
export function isOriginPattern(text: string): boolean {
  const { scheme = '', host, port } = parseOrigin(text) ?? {}
  if (host === undefined) return false

  // Reject WebSocket schemes, because a browser sends the origin of the page, never that of the WebSocket.
  const isSocket = scheme === 'ws' || scheme === 'wss'
  const hasSeveralWildcards = host.split('*').length > 2
  const isPortTooHigh = Number(port) > 65_535
  return !isSocket && !hasSeveralWildcards && !isPortTooHigh
}

export interface AllowedOrigins extends Pick<OriginList, 'allowsAll' | 'allows'> {
  /** Origins that may open a WebSocket, in addition to those that `allows` accepts. */
  readonly ofSockets?: OriginList | undefined
}

/** Matches `Origin` headers against a list of patterns. */
export class OriginList {
  readonly allowsAll: boolean

  /** The patterns without a wildcard, by host. */
  readonly #byHost = new Map<string, Origin[]>()
  /**
   * The patterns with a wildcard, by the whole DNS labels after the `*`, such as `.example.com`, or by the
   * empty string if there are none. They are indexed because a list may combine the origins of thousands of
   * API keys.
   */
  readonly #wildcards = new Map<string, Wildcard[]>()
  /** The length of the longest text after a `*`. */
  #suffixCharactersMax = 0

  /** @param patterns each must pass {@link isOriginPattern} */
  constructor(patterns: readonly string[]) {
    this.allowsAll = patterns.includes('*')
    for (const text of new Set(patterns)) {
      const pattern = parseOrigin(text)
      assert(pattern !== undefined, 'origin patterns have been validated')

      const [prefix = '', suffix] = pattern.host.split('*')
      if (suffix === undefined) append(this.#byHost, prefix, pattern)
      else append(this.#wildcards, suffix.replace(/^[^.]*/, ''), { ...pattern, prefix, suffix })
      this.#suffixCharactersMax = Math.max(this.#suffixCharactersMax, suffix?.length ?? 0)
    }
  }

  /**
   * Returns true if a pattern matches the `Origin` header.
   *
   * @param header undefined for a request without the header, which only `*` matches
   */
  allows(header: string | undefined): boolean {
    if (this.allowsAll) return true
    const origin = header === undefined || header.includes('*') ? undefined : parseOrigin(header)
    if (origin === undefined) return false

    const { host } = origin
    const fits = ({ scheme = origin.scheme, port = origin.port }: Origin): boolean =>
      scheme === origin.scheme && port === origin.port
    if (this.#byHost.get(host)?.some(fits)) return true

    const covers = (pattern: Wildcard): boolean =>
      host.startsWith(pattern.prefix) &&
      host.slice(pattern.prefix.length).endsWith(pattern.suffix) &&
      fits(pattern)

    // Look up each suffix of the host that starts at a dot and is not longer than any pattern's suffix can
    // be.
    const start = host.length - this.#suffixCharactersMax
    for (let dot = host.indexOf('.', start); dot >= 0; dot = host.indexOf('.', dot + 1))
      if (this.#wildcards.get(host.slice(dot))?.some(covers)) return true
    return this.#wildcards.get('')?.some(covers) === true
  }
}

function append<T>(lists: Map<string, T[]>, key: string, item: T): void {
  const list = lists.get(key)
  if (list === undefined) lists.set(key, [item])
  else list.push(item)
}

/** Parses an origin or a pattern. Returns undefined if it is malformed or too long. */
function parseOrigin(text: string): Origin | undefined {
  if (text.length > CHARACTERS_MAX) return undefined
  const [, scheme, host, port] = ORIGIN.exec(text.toLowerCase()) ?? []
  if (host === undefined) return undefined

  return { scheme, host, port: port === '*' ? undefined : (port ?? impliedPort(scheme)) }
}

/**
 * Returns the port of an origin that names none: the default of its scheme, or an empty string if the scheme has no
 * default. Without a scheme it returns undefined, which matches any port.
 */
function impliedPort(scheme: string | undefined): string | undefined {
  if (scheme === undefined) return undefined
  return Object.hasOwn(DEFAULT_PORTS, scheme) ? DEFAULT_PORTS[scheme] : ''
}
