/** Addresses of peer ports, as execution clients print them. */
import { fromHex } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { PeerAddress } from '#io/net/peer.ts'

const ENODE = /^enode:\/\/([0-9a-f]{128})@\[?([^\s?[\]]+?)\]?:(\d{1,5})(\?\S*)?$/i
const PORT_MAX = 65_535

/** @throws Fault peer/address */
export function parseEnode(enode: string): PeerAddress {
  const [, key, host, port] = ENODE.exec(enode) ?? []
  if (host !== undefined && Number(port) > 0 && Number(port) <= PORT_MAX)
    return { id: fromHex(`0x${key}`), host, port: Number(port) }
  throw new Fault(
    'peer/address',
    `"${enode}" is not the address of an open peer port: expected enode://KEY@HOST:PORT, as in the client's log. A client without one, such as geth --dev, cannot be copied: leave out --state-sync, or give drover dev --state on-demand`,
  )
}

/**
 * A client names its public address, which its own network often cannot reach. But it runs beside its master. So the
 * master's host is tried first. A wrong host cannot answer, because it lacks the key.
 */
export function placesOf(peer: PeerAddress, masterLink: string): PeerAddress[] {
  const host = masterLink.startsWith('unix:') ? '127.0.0.1' : masterLink.replace(/^\[|\]?:\d+$/g, '')
  return host === peer.host ? [peer] : [{ ...peer, host }, peer]
}
