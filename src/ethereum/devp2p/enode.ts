/** Parses enode URLs, and chooses the addresses at which to dial a node. */
import { fromHex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { PeerAddress } from '#base/io/net/peer.ts'

const ENODE = /^enode:\/\/([0-9a-f]{128})@\[?([^\s?[\]]+?)\]?:(\d{1,5})(\?\S*)?$/i
const PORT_MAX = 65_535
/** The port in Drover's own enode. Drover never listens, but Besu rejects port 0, so this is the discard port. */
const OWN_PORT = 9

/**
 * Parses `enode://KEY@HOST:PORT` into the 64-byte node ID, host and TCP port.
 * @throws Fault peer/address if the URL is malformed or its port is 0
 */
export function parseEnode(enode: string): PeerAddress {
  const [, key, host, port] = ENODE.exec(enode) ?? []
  if (host !== undefined && Number(port) > 0 && Number(port) <= PORT_MAX)
    return { id: fromHex(`0x${key}`), host, port: Number(port) }
  throw new Fault(
    'peer/address',
    `"${enode}" is not the address of an open P2P port: expected enode://KEY@HOST:PORT, as in the node's log. A node without one, such as geth --dev, serves no state to peers`,
  )
}

/**
 * Returns the enode by which a node is made to trust a dialer. Nethermind and Besu reject one without a host
 * and a port, and Nethermind also exempts that host from its filter of recent addresses.
 *
 * @param host the IP address from which the dialer connects
 */
export function ownEnode(id: Uint8Array, host = '127.0.0.1'): string {
  const ip = host.replace(/^::ffff:(?=[\d.]+$)|%.*$/gi, '')
  return `enode://${toHex(id).slice(2)}@${ip.includes(':') ? `[${ip}]` : ip}:${OWN_PORT}`
}

/**
 * Lists the addresses to dial, in order. A node advertises its public address, which is often unreachable
 * from its own network, so `nearHost` is tried first. That is the host of the node's master or of its RPC
 * endpoint. Trying a wrong host is safe, because it lacks the node's key and cannot complete the handshake.
 */
export function dialCandidates(peer: PeerAddress, nearHost: string): [PeerAddress, ...PeerAddress[]] {
  const host = nearHost.replace(/^\[|\]$/g, '')
  return host === peer.host ? [peer] : [{ ...peer, host }, peer]
}

/** Returns the host of a link address, which is `HOST:PORT`, or else that of a Unix socket. */
export function hostOfLink(address: string): string {
  return address.startsWith('unix:') || address === 'local:' ? '127.0.0.1' : address.replace(/:\d+$/, '')
}
