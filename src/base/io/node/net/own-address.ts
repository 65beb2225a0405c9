/** Works out how other machines reach this one, for a process that listens on a wildcard address or a host name. */
import { createSocket } from 'node:dgram'
import { lookup } from 'node:dns/promises'
import { isIP } from 'node:net'
import { networkInterfaces } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'

const LOOKUP_TIMEOUT_MS = 2_000
const PEERS_MAX = 4
/**
 * Addresses reserved for documentation (RFC 5737, RFC 3849). Only a default route leads to them, so they
 * reveal its source address.
 */
const BEYOND_DEFAULT_ROUTE = ['192.0.2.1', '2001:db8::1']
/** Any port would do for selecting a route, because nothing is sent. */
const DISCARD_PORT = 9

/**
 * Returns the IP address from which this machine would connect to one of `peers` (host names or IP addresses). Without
 * a route to any of them, it returns the address of the default route, or of any interface, or 127.0.0.1. No packet is
 * sent to the peers.
 *
 * @param family 4 excludes IPv6 addresses
 */
export async function findOwnAddress(peers: readonly string[], family: 4 | 'any'): Promise<string> {
  const sources = await Promise.all([peers, BEYOND_DEFAULT_ROUTE].map(sourceAddressesFor))
  const interfaces = Object.values(networkInterfaces()).flatMap((all = []) =>
    all.map(({ address }) => address),
  )

  const isUsable = (ip: string): boolean =>
    !isLoopback(ip) && !ip.startsWith('fe80:') && (family === 'any' || isIP(ip) === family)
  return [...sources.flat(), ...interfaces].find(isUsable) ?? '127.0.0.1'
}

/** Returns the local address of the route to each of the first few `peers` that resolves and has a route. */
export async function sourceAddressesFor(peers: readonly string[]): Promise<string[]> {
  const resolved = await Promise.all(peers.slice(0, PEERS_MAX).map((peer) => resolve(peer)))
  return (await Promise.all(resolved.flat().map(sourceAddressFor))).flat()
}

/** Returns true if a listener on this host name would bind a loopback address, such as Debian's 127.0.1.1. */
export async function resolvesToLoopback(name: string): Promise<boolean> {
  return isIP(name) === 0 && (await resolve(name)).some(isLoopback)
}

/** Returns true unless a listener on this name or address is known to bind something other than loopback. */
export async function bindsLoopback(host: string): Promise<boolean> {
  return (await resolve(host)).every(isLoopback)
}

/** Returns true for an IPv6 address, and for a name that resolves only to IPv6 addresses. */
export async function isOnlyIpv6(host: string): Promise<boolean> {
  const found = await resolve(host, 'all')
  return found.length > 0 && found.every((ip) => isIP(ip) === 6)
}

function isLoopback(ip: string): boolean {
  return /^(::ffff:)?127\.|^[0:]+1$/i.test(ip)
}

/**
 * Returns the first address of a host, which a socket would use, or all of them. The list is empty if the
 * lookup fails or times out.
 */
function resolve(host: string, which: 'first' | 'all' = 'first'): Promise<string[]> {
  const found = lookup(host, { all: true }).then(
    (all) => all.slice(0, which === 'all' ? undefined : 1).map(({ address }) => address),
    () => [], // the processes of a cluster start in any order, and a name may not exist before its process
  )
  return Promise.race([found, sleep(LOOKUP_TIMEOUT_MS, [], { ref: false })])
}

/**
 * Returns the local address of the route to `ip`, or an empty list if there is no route. Connecting a UDP
 * socket selects a route without sending anything.
 */
function sourceAddressFor(ip: string): Promise<string[]> {
  const socket = createSocket(isIP(ip) === 6 ? 'udp6' : 'udp4')
  return new Promise<string[]>((done) => {
    socket.once('error', () => done([]))
    socket.once('connect', () => done([socket.address().address]))
    socket.connect(DISCARD_PORT, ip)
  }).finally(() => socket.close())
}
