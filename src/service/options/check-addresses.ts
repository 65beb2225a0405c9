/**
 * Detects address options that point at the wrong kind of Drover port, before a command runs.
 *
 * Many addresses are dialed only on demand or retried quietly, so such a mistake would otherwise surface much
 * later. An unreachable address passes, because the processes of a cluster start in any order.
 */
import type { NetConnectOpts } from 'node:net'
import type { Logger } from '#base/io/logger.ts'
import { expectedPort, type PortKind, PORTS } from '#base/io/net/ports.ts'
import { identifyPort } from '#base/io/node/net/identify-port.ts'
import { parseSocketAddress } from '#base/io/node/net/transport.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { AddressKind, OptionTable } from '#base/lib/options.ts'
import { redactUrl } from '#base/lib/url-format.ts'
import { PORT_OF } from '#cluster/net/handshake-machine.ts'
import type { ParsedOptions } from './parse.ts'

/** What an address option is expected to point at. */
interface Expectation {
  /** The kinds of Drover port that are correct. */
  readonly accepts: readonly PortKind[]
  /** Ports that can work but are probably a mistake. They cause a warning. */
  readonly tolerates?: readonly PortKind[]
  /** Completes "ADDRESS is a feed port, …". */
  readonly text: string
  /** The server is usually someone else's, so it is not probed if it uses TLS. */
  readonly isExternal?: true
  /** The port expects the handshake with which members connect to each other, not HTTP. */
  readonly isHandshake?: boolean
}

const JSON_RPC_PORTS = ['gateway', 'gateway-admin', 'replica'] as const
const NODE: Expectation = {
  accepts: [],
  tolerates: JSON_RPC_PORTS,
  text: "not a node: use a node's IPC socket or JSON-RPC port",
  isExternal: true,
}

const EXPECTATIONS: Readonly<Record<AddressKind, Expectation>> = {
  feed: drover('feed'),
  link: drover('link'),
  snapshots: drover('link'),
  gossip: {
    ...drover('gossip', 'feed', 'link', 'control', 'group'),
    text: 'not an internal port: use the address that the other process sets with --listen',
  },
  // A gateway's internal port (`group`) is correct too, because a gateway may embed a member of the control
  // store.
  control: drover('control', 'group'),
  'control-members': drover('control', 'group'),
  master: drover('master'),
  gateway: drover('gateway', 'gateway-admin'),
  'gateway-rpc': drover('gateway', 'gateway-admin', 'replica'),
  client: NODE,
  'json-rpc': {
    accepts: JSON_RPC_PORTS,
    text: 'not a JSON-RPC endpoint: use the URL of a node or provider',
    isExternal: true,
  },
  'http-service': {
    accepts: [],
    text: 'not the external service that this option needs: use the URL of that service',
    isExternal: true,
  },
}

/**
 * Returns the expectation for an option that must point at a Drover port of the kind `kind`, or of a kind in
 * `others`.
 */
function drover(kind: PortKind, ...others: readonly PortKind[]): Expectation {
  return {
    accepts: [kind, ...others],
    text: expectedPort(kind),
    isHandshake: Object.values<PortKind>(PORT_OF).includes(kind),
  }
}

/**
 * Probes all addresses in the options concurrently, for at most a second, and throws if an option cannot
 * work.
 *
 * An option cannot work if all of its addresses point at the wrong kind of port. If only some do, they are
 * logged, so that one stale entry in a list cannot prevent a restart. A wrong default is only logged too,
 * because the command may not use it.
 *
 * @throws Fault options/wrong-port
 */
export async function checkAddresses(
  table: OptionTable,
  { values, origins }: Pick<ParsedOptions<OptionTable>, 'values' | 'origins'>,
  log: Logger,
): Promise<void> {
  const checks = Object.entries(table).map(async ([name, { flag, address: kind }]) => {
    if (kind === undefined) return []

    const addresses = addressesIn(values[name] as string | readonly string[] | undefined, kind)
    const results = await Promise.all(addresses.map((address) => findMismatch(address, EXPECTATIONS[kind])))
    const isFatal = origins[name] !== 'default' && results.every((result) => result?.canWork === false)
    return results
      .filter((result) => result !== undefined)
      .map(({ message }) => ({ isFatal, message: `--${flag} ${message}` }))
  })

  const mismatches = (await Promise.all(checks)).flat()
  const fatal = mismatches.find(({ isFatal }) => isFatal)
  if (fatal !== undefined) throw new Fault('options/wrong-port', fatal.message)
  for (const { message } of mismatches) log.warn('address points at the wrong port', { error: message })
}

/** Extracts the addresses to probe from the value of an option. */
function addressesIn(value: string | readonly string[] | undefined, kind: AddressKind): readonly string[] {
  const items = [value ?? []].flat()
  switch (kind) {
    case 'feed':
      return items.map((item) => item.replace(/\?.*/, ''))
    case 'control':
      return items.flatMap((item) => (item.includes('://') ? [] : item.split(',')))
    case 'control-members':
      return items.map((item) => item.slice(item.indexOf('=') + 1))
    case 'snapshots':
      // Only a `peer:ADDRESS` location can be probed. Keep each directory or bucket as an empty address,
      // which passes the check. A wrong peer is then only logged, because the option has an alternative.
      return items.map((item) => (item.startsWith('peer:') ? item.slice('peer:'.length) : ''))
    default:
      return items
  }
}

/** Probes an address, and describes what is wrong with it. Returns undefined if it is correct or cannot be identified. */
async function findMismatch(
  address: string,
  { accepts, tolerates = [], text, isExternal, isHandshake }: Expectation,
): Promise<{ readonly message: string; readonly canWork: boolean } | undefined> {
  if (isExternal && /^(https|wss):/.test(address)) return undefined

  const target = endpointOf(address)
  const port = target && (await identifyPort(target, { tryTls: !isExternal && !('path' in target) }))
  if (port === undefined) return undefined

  // The port is an HTTP server other than Drover's. Where a handshake is expected, only warn, because a proxy that
  // detects protocols may respond to the probe itself, and still pass a handshake through.
  if (port.kind === undefined) {
    if (!isHandshake) return undefined
    return { message: `${redactUrl(address)} is an HTTP server, ${text}`, canWork: true }
  }
  if (accepts.includes(port.kind)) return undefined

  // If a member's internal port (`link`) is expected and its HTTP port was given, suggest the internal port
  // that the probe has disclosed.
  const hint = accepts.includes('link') && port.linkPort !== undefined ? ` (port ${port.linkPort})` : ''
  return {
    message: `${redactUrl(address)} is ${PORTS[port.kind].name}, ${text}${hint}`,
    canWork: tolerates.includes(port.kind),
  }
}

/**
 * Returns the host and port, or the socket path, of an address. Returns undefined for Kafka, and for a
 * malformed address, which the code that uses the address reports later.
 */
function endpointOf(address: string): NetConnectOpts | undefined {
  if (address.includes('://')) {
    const url = URL.parse(address)
    if (url === null || !/^(http|ws)s?:$/.test(url.protocol)) return undefined
    const defaultPort = /^(https|wss):$/.test(url.protocol) ? 443 : 80
    return { host: url.hostname.replaceAll(/[[\]]/g, ''), port: Number(url.port || defaultPort) }
  }

  try {
    return parseSocketAddress(address.replace(/^ipc:/, 'unix:'))
  } catch (error) {
    if (faultCode(error) !== 'net/bad-address') throw error
    return undefined
  }
}
