/** Explains why a listener cannot bind its address, and names the flag that sets it. */
import { flagsOf, type PortKind, PORTS } from '#base/io/net/ports.ts'
import { Fault } from '#base/lib/fault.ts'
import { networkReason } from '#base/lib/network-error.ts'

/** The remedy for an address that the machine does not have. */
export const BEHIND_NAT = 'behind NAT, add "host: 0.0.0.0" to this machine in the cluster file'

/** Converts an error of `server.listen` to a Fault net/port-in-use or net/listen-failed. */
export function listenFault(cause: unknown, address: string, kind: PortKind | undefined): Fault {
  const { code } = cause as NodeJS.ErrnoException
  if (code === 'EADDRINUSE') return addressInUse(cause, address, kind)

  const remedy = kind === undefined ? 'choose another address' : `check ${flagsOf(kind)}`
  const hint = code === 'EADDRNOTAVAIL' ? `; ${BEHIND_NAT}` : ''
  const message = `cannot listen on ${address}: ${networkReason(cause)}; ${remedy}${hint}`
  return new Fault('net/listen-failed', message, { address }, { cause })
}

/** Creates the Fault net/port-in-use. */
export function addressInUse(cause: unknown, address: string, kind: PortKind | undefined): Fault {
  const what = address.startsWith('unix:') ? 'path' : 'port'
  const flag = kind === undefined ? '' : ` with --${PORTS[kind].flags.at(-1)}`
  const message = `${address} is already in use: stop the process there or choose another ${what}${flag}`
  return new Fault('net/port-in-use', message, { address }, { cause })
}
