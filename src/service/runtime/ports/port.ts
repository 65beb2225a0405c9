/**
 * Opens the internal port of a process, on which other members connect to it, from `--listen` and
 * `--advertise` (docs/reference/ports.md). Each connection begins by naming a *service*, such as `gossip`,
 * `status` or `link`.
 *
 * The main thread listens and serves gossip. It *diverts* the sockets of other services, which means that it
 * passes them to the threads that serve them. Each of those has a port object of its own,
 * which binds no address.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { findOwnAddress, isOnlyIpv6 } from '#base/io/node/net/own-address.ts'
import {
  createSocketReceiver,
  type SocketReceiver,
  createTransport,
  type Divert,
  parseSocketAddress,
} from '#base/io/node/net/transport.ts'
import type { Random } from '#base/io/random.ts'
import type { ReportPart } from '#cluster/status/reports/member-report.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Scope } from '#base/lib/scope.ts'
import {
  openPort,
  type PortSettings,
  requireSecretUnlessLocal,
  type ServicePort,
} from '#cluster/net/listen.ts'
import {
  absolute,
  type AddressOptions,
  isWildcard,
  localAddressOf,
  parseAdvertise,
  withHost,
} from './addresses.ts'
import { externalAddressOf, withExternalPort } from './own-name.ts'
import { loadLocalSecret } from '#service/runtime/credentials/local-secret.ts'
import { followIdentity, type TlsSettings } from '#service/runtime/credentials/tls.ts'

/** The internal port of a process, as its main thread sees it. */
export interface ProcessPort extends ServicePort {
  /** The address at which this process and its threads reach the port, whatever it advertises. */
  readonly localAddress: string
  /** Sets the function that passes sockets to other threads. */
  divert(divert: Divert): void
  /**
   * The functions that make up the process's status report. Each component that serves at this port adds its
   * own.
   */
  readonly reportParts: ReportPart[]
}

export interface PortOptions extends AddressOptions, TlsSettings {
  readonly join?: readonly string[]
}

type PortRole = Pick<PortSettings, 'kind' | 'name' | 'services'>

interface PortRuntime {
  readonly log: Logger
  readonly clock: Clock
  readonly random: Random
  readonly scope: Pick<Scope, 'defer'>
}

/**
 * Validates the options, and returns a function that opens the port until the scope closes. The port offers `gossip` and `status`
 * besides the role's services.
 *
 * @throws Fault options/invalid, options/tls, options/secret, handshake/secret-required, net/bad-address; the returned function throws
 *   net/port-in-use, net/listen-failed
 */
export function preparePort(
  role: PortRole,
  options: PortOptions,
  runtime: PortRuntime & { readonly secret: string | undefined; readonly isSecretLocal?: boolean },
): () => Promise<ProcessPort> {
  const { log, secret, isSecretLocal, scope } = runtime
  const { host } = parseSocketAddress(options.listen, role.kind)
  const advertise = parseAdvertise(options)

  // The local secret is enough only for a port that no other machine uses, but no port opens without any secret.
  const shared = isSecretLocal ? undefined : secret
  requireSecretUnlessLocal(options.listen, shared, role.kind)
  requireSecretUnlessLocal(advertise?.(options.listen) ?? options.listen, shared, role.kind)
  if (secret === undefined) {
    loadLocalSecret() // throws the reason, unless it has just ceased
    throw new Fault('options/secret', 'no secret is set: set --secret-file or DROVER_SECRET')
  }

  let divert: Divert | undefined
  const transport = createTransport(
    followIdentity(options),
    undefined,
    (arrival) => divert?.(arrival) === true,
  )

  return async () => {
    const external = host && (await externalAddressOf(host, options))

    // If the advertised host has only IPv6 addresses, listen on the IPv6 wildcard, because 0.0.0.0 would refuse them.
    const advertised = advertise && parseSocketAddress(advertise(options.listen)).host
    const needsIpv6 = host === '0.0.0.0' && advertised !== undefined && (await isOnlyIpv6(advertised))
    const listen = needsIpv6 ? withHost(options.listen, '::') : options.listen

    // Choose the host to advertise in place of a wildcard, in case there is no `--advertise`.
    let ownHost: string | undefined
    if (external) ownHost = host
    else if (advertise === undefined) ownHost = await findWildcardHost(options)

    let bound = listen
    const port = await openPort(
      {
        ...role,
        services: [...role.services, 'gossip', 'status'],
        listen,
        advertise(address) {
          bound = address
          return advertise?.(address) ?? (ownHost ? withHost(address, ownHost) : absolute(address))
        },
      },
      { ...runtime, transport: external ? withExternalPort(transport, external) : transport, logger: log },
    )
    scope.defer(() => port.close())

    log.info('internal port opened', { listen: bound, external, advertise: port.address })
    return {
      ...port,
      localAddress: localAddressOf(bound),
      reportParts: [],
      divert(next) {
        divert = next
      },
    }
  }
}

/**
 * Opens the port of a thread until the scope closes. It serves the sockets that are passed to
 * `receive`.
 *
 * @param role its `listen` is the address of the process's port, which decides whether sockets use TLS
 * @throws Fault options/tls
 */
export async function openDivertedPort(
  role: PortSettings,
  options: TlsSettings,
  runtime: PortRuntime,
): Promise<ServicePort & Pick<SocketReceiver, 'receive'>> {
  const transport = createSocketReceiver(followIdentity(options))
  const port = await openPort(role, { ...runtime, transport, logger: runtime.log })
  runtime.scope.defer(() => port.close())
  return { ...port, receive: transport.receive }
}

/** Returns the address to advertise in place of a wildcard, or undefined if `--listen` has none. */
async function findWildcardHost({ listen, join = [] }: PortOptions): Promise<string | undefined> {
  if (!isWildcard(listen)) return undefined
  const peers = join.flatMap((contact) => parseSocketAddress(contact).host ?? [])
  return findOwnAddress(peers, listen.startsWith('0.0.0.0') ? 4 : 'any')
}
