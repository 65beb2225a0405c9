/**
 * The kinds of port that Drover listens on, with the flags that set their addresses. An *internal* port
 * carries Drover's own protocol between the processes of a cluster, and not HTTP.
 *
 * Every port responds to a malformed HTTP request with status 400 and a header that names its kind, even if it does not
 * serve HTTP. That lets a command report an address that points at the wrong port (service/options/check-addresses.ts).
 */
import type { OptionTable } from '#base/lib/options.ts'

export const PORTS = {
  feed: { name: "a feed host's internal port", flags: ['listen'] },
  link: { name: 'the internal port of a replica or master', flags: ['listen'] },
  gossip: { name: 'an internal port for gossip', flags: ['listen'] },
  status: { name: 'an internal port for status reports', flags: ['listen'] },
  control: { name: "a control store member's internal port", flags: ['listen'] },
  group: { name: "a gateway's internal port", flags: ['listen'] },
  master: { name: "a master's HTTP port", flags: ['host', 'port'] },
  replica: { name: "a replica's HTTP port", flags: ['host', 'port'] },
  gateway: { name: "a gateway's HTTP port", flags: ['host', 'port'] },
  'gateway-admin': { name: "a gateway's admin port", flags: ['admin-host', 'admin-port'] },
  dashboard: { name: "a dashboard's HTTP port", flags: ['host', 'port'] },
  'control-http': { name: "a control store's HTTP port", flags: ['control-host', 'control-port'] },
  metrics: { name: 'a metrics port', flags: ['metrics-host', 'metrics-port'] },
} as const

export type PortKind = keyof typeof PORTS

/** Options of every command that serves HTTP. */
export const vhostOptions = {
  vhosts: {
    flag: 'vhosts',
    type: 'list',
    default: '',
    value: 'name,...',
    group: 'Security',
    help: 'Host names that an HTTP port on loopback accepts besides localhost, as from a reverse proxy, or * for all',
  },
} as const satisfies OptionTable

/** The response header that names the kind of a port. */
export const PORT_KIND_HEADER = 'x-drover-port'
/**
 * The response header with the number of a replica's or master's internal port. Their HTTP ports send it,
 * because they are easily mistaken for the internal port.
 */
export const LINK_PORT_HEADER = 'x-drover-link-port'

/** What a port discloses about itself in the two headers above. */
export interface PortIdentity {
  readonly kind?: PortKind | undefined
  /** The advertised address of this process's internal port. Only its port number is disclosed. */
  readonly link?: string | undefined
}

/** Returns the response headers that identify a port. */
export function identityHeaders({ kind, link = '' }: PortIdentity): Record<string, string> {
  const linkPort = /^(?!unix:).*:([1-9]\d*)$/.exec(link)?.[1]

  const headers: Record<string, string> = {}
  if (kind) headers[PORT_KIND_HEADER] = kind
  if (linkPort) headers[LINK_PORT_HEADER] = linkPort
  return headers
}

/** Parses the value of the kind header, which comes from an untrusted peer. */
export function parsePortKind(header: string | undefined): PortKind | undefined {
  return header !== undefined && Object.hasOwn(PORTS, header) ? (header as PortKind) : undefined
}

/** Formats the flags that set a port's address, such as `--host and --port`. */
export function flagsOf(kind: PortKind): string {
  return PORTS[kind].flags.map((flag) => `--${flag}`).join(' and ')
}

/** Formats the end of an error message about a wrong port: what was expected, and where to find its address. */
export function expectedPort(kind: PortKind): string {
  return `not ${PORTS[kind].name}: use the address that the other process sets with ${flagsOf(kind)}`
}
