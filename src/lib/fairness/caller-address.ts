/** Identifies the caller of a request by IP address, for per-caller limits. */

/**
 * Returns the address that identifies a caller: an IPv4 address as is, or the /64 prefix of an IPv6 address,
 * because one host commonly owns that whole network.
 */
export function callerAddress(remote: string): string {
  return remote.includes(':') ? groupsOf(remote).slice(0, 4).join(':') : remote
}

/** Expands an IPv6 address into its eight groups. */
function groupsOf(address: string): readonly string[] {
  const [left, right] = address.replace(/%.*$/, '').split('::') as [string, string?]
  const groups = left === '' ? [] : left.split(':')
  const after = right === undefined || right === '' ? [] : right.split(':')
  // `::` stands for as many zeros as are missing.
  const missing = right === undefined ? 0 : Math.max(0, 8 - groups.length - after.length)
  return [...groups, ...Array<string>(missing).fill('0'), ...after]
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
  const networks = proxies.map(prefixOf)
  if (networks.includes(undefined)) return undefined
  const isProxy = (address: string): boolean => {
    const bits = bitsOf(address)
    return bits !== undefined && networks.some((network) => bits.startsWith(network as string))
  }
  return ({ remote, headers }) => {
    const forwarded = headers['x-forwarded-for']
    if (forwarded === undefined) return callerAddress(remote)
    const before = forwarded.split(',').map(withoutPort)
    let caller = remote
    while (before.length > 0 && isProxy(caller)) caller = before.pop() as string
    return callerAddress(caller)
  }
}

/** Strips the port from forms such as `1.2.3.4:80` and `[::1]:80`, which proxies also write. */
function withoutPort(written: string): string {
  const address = written
    .trim()
    .replace(/^\[(.*)\](:\d+)?$/, '$1')
    .replace(/^([\d.]+):\d+$/, '$1')
  return address.replace(/^::ffff:(?=\d+\.)/i, '')
}

/** Returns the bit prefix that all addresses of a network share, or undefined if the network is invalid. */
function prefixOf(network: string): string | undefined {
  const [address = '', length] = network.split('/')
  const bits = bitsOf(address)
  if (bits === undefined || length === undefined) return bits
  return /^\d{1,3}$/.test(length) && Number(length) < bits.length
    ? bits.slice(0, Number(length) + 1)
    : undefined
}

/**
 * Renders an address as a string: one digit for the family, then one per bit. Returns undefined if it is
 * invalid.
 */
function bitsOf(address: string): string | undefined {
  const isIpv6 = address.includes(':')
  const parts = isIpv6 ? groupsOf(address) : address.split('.')
  const isValid = isIpv6
    ? parts.length === 8 &&
      address.split('::').length < 3 &&
      parts.every((part) => /^[\da-f]{1,4}$/i.test(part))
    : parts.length === 4 && parts.every((part) => /^\d{1,3}$/.test(part) && Number(part) < 256)
  if (!isValid) return undefined
  const [radix, width] = isIpv6 ? [16, 16] : [10, 8]
  const bits = parts.map((part) => Number.parseInt(part, radix).toString(2).padStart(width, '0'))
  return `${isIpv6 ? 6 : 4}${bits.join('')}`
}
