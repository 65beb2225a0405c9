/** Identifies the caller of a request by IP address, for per-caller limits. */
import ipaddr from 'ipaddr.js'
import { Generations } from '#base/lib/generations.ts'

/** The memory for the callers that a resolver has found recently, which are a few thousand. */
const RESOLVED_BYTES_MAX = 2 * 1024 * 1024

type Address = ipaddr.IPv4 | ipaddr.IPv6

/**
 * Returns the address that identifies a caller: an IPv4 address as is, or the /64 prefix of an IPv6 address,
 * because one host commonly owns that whole network.
 */
export function callerAddress(remote: string): string {
  const address = remote.includes(':') ? parseAddress(remote) : undefined
  if (!(address instanceof ipaddr.IPv6)) return address?.toString() ?? remote
  return address.toNormalizedString().split(':', 4).join(':')
}

interface RequestOrigin {
  readonly remote: string
  readonly headers: Readonly<Record<string, string | undefined>>
}

/**
 * Creates a function that finds the caller of a request that may have passed through proxies.
 *
 * Each proxy appends its peer's address to X-Forwarded-For, so the caller is the last address there that is
 * not a trusted proxy. The header is ignored if the peer itself is not trusted.
 *
 * @param proxies trusted addresses and CIDR networks (`10.0.0.0/8`)
 * @returns undefined if one of `proxies` is invalid
 */
export function createCallerResolver(
  proxies: readonly string[],
): ((request: RequestOrigin) => string) | undefined {
  const networks = proxies.map(parseNetwork)
  if (!networks.every((network) => network !== undefined)) return undefined

  const isProxy = (written: string): boolean => {
    const address = parseAddress(written)
    return networks.some(([base, bits]) => address?.kind() === base.kind() && address.match(base, bits))
  }

  /** Walks back from the peer for as long as the address is a trusted proxy. */
  const resolve = (remote: string, forwarded: string | undefined): string => {
    const hops = forwarded?.split(',') ?? []
    let caller = remote
    while (hops.length > 0 && isProxy(caller)) caller = withoutPort(hops.pop() as string)
    return callerAddress(caller)
  }

  // Keep the results, because parsing addresses is slow, and the caller of each request is needed several times.
  const resolved = new Generations<string>(RESOLVED_BYTES_MAX, ({ length }) => length)
  return ({ remote, headers }) => {
    const forwarded = headers['x-forwarded-for']
    if (forwarded === undefined && !remote.includes(':')) return remote

    const key = forwarded === undefined ? remote : `${remote} ${forwarded}`
    const known = resolved.get(key)
    if (known !== undefined) return known

    const caller = resolve(remote, forwarded)
    resolved.set(key, caller)
    return caller
  }
}

/** Strips the port from forms such as `1.2.3.4:80` and `[::1]:80`, which proxies also write. */
function withoutPort(written: string): string {
  return written
    .trim()
    .replace(/^\[(.*)\](:\d+)?$/, '$1')
    .replace(/^([\d.]+):\d+$/, '$1')
}

/**
 * Parses an IP address, or returns undefined if it is invalid. An IPv4 address must have four decimal parts.
 * One that is mapped into IPv6 is returned as IPv4.
 */
function parseAddress(written: string): Address | undefined {
  const bare = written.replace(/%.*$/, '') // strip the zone, as in fe80::1%eth0
  const last = bare.slice(bare.lastIndexOf(':') + 1)
  const endsInIpv4 = last === bare || last.includes('.')
  if (endsInIpv4 && !ipaddr.IPv4.isValidFourPartDecimal(last)) return undefined

  // Write `::1.2.3.4` as `0::1.2.3.4`, because the library would take the former for a mapped IPv4 address.
  // Only the prefix `::ffff:` maps an address (RFC 4291 §2.5.5).
  const explicit = bare.replace(/^::(?=[^:]*$)/, '0::')
  return ipaddr.isValid(explicit) ? ipaddr.process(explicit) : undefined
}

/** Returns the address and the length of the prefix, or undefined if the network is invalid. */
function parseNetwork(written: string): readonly [Address, number] | undefined {
  const [first = '', length] = written.split('/')
  const base = parseAddress(first)
  if (base === undefined) return undefined

  const bitsMax = 8 * base.toByteArray().length
  if (length === undefined) return [base, bitsMax]
  return /^\d{1,3}$/.test(length) && Number(length) <= bitsMax ? [base, Number(length)] : undefined
}
