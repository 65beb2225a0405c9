/**
 * Reads and checks the topology of a cluster file: its machines and their roles, its feed and its control
 * store.
 *
 * The feed is on Kafka, or *embedded*, which means on Drover's own feed host. The control store is etcd or
 * Drover's own, which is either *built in* to the gateways or runs *standalone*, as one process.
 */
import { isIP } from 'node:net'
import { nearest } from '#base/lib/nearest.ts'
import type { Environment, FileOption, FileOptions } from '#service/options/parse.ts'
import { PRESET_NAMES } from '#ethereum/chain/fork/presets.ts'
import { readChainId } from '#service/runtime/expected-chain.ts'
import { isLocal } from '#base/io/net/transport.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Report, Section } from './document.ts'
import { keyOf, type Role, ROLES, type SectionName } from './layout.ts'

export interface Topology {
  readonly path: string
  readonly cluster: string
  readonly chain: string
  /** The chain ID, which is part of a Kafka topic's name. Undefined for an embedded feed. */
  readonly chainId: string | undefined
  /** True if the file or a variable sets the cluster's secret. */
  readonly hasSecret: boolean
  /**
   * The machines. If the file lists none, this is a single placeholder with all roles, and without a name or
   * an address.
   */
  readonly hosts: readonly Host[]
  readonly feed:
    | { readonly kind: 'kafka'; readonly address: string }
    | { readonly kind: 'embedded'; readonly host: Host; readonly address: string | undefined }
  readonly control: {
    readonly kind: 'etcd' | 'built-in' | 'standalone'
    /** The value of `--control`. Undefined if it is derived from the addresses of the gateways. */
    readonly address: string | undefined
    /** The machine of a standalone store. */
    readonly host?: Host | undefined
  }
  readonly document: Section
}

/** A machine of the file, or the placeholder of a file without machines. */
export interface Host {
  readonly name: string | undefined
  /** An IP address or a host name. An IPv6 address is in brackets. */
  readonly address: string | undefined
  readonly roles: readonly Role[]
  /** The machine's mapping in the file. */
  readonly entry: Section
}

const HOST_NAME = /^(?![\d.]+$)\w[\w.-]{0,252}$/
const HOST_AND_PORT = /^(\[[\da-f:.]+\]|[\w.-]+):(\d{1,5})$/i
/** The flags that determine the topology. In a file with machines, `listen` and `advertise` do too. */
const STRUCTURAL_FLAGS =
  /^(cluster|chain|datadir|address|roles|kafka|generation|embedded|etcd|members|standalone|trim|interval|retention-time)$/

/** Reads the topology from a document whose keys and values are valid, and reports every mistake in it. */
export function readTopology(
  document: Section,
  { path, environment }: { readonly path: string; readonly environment: Environment },
  report: Report,
): Topology | undefined {
  if (!checkStructuralVariables(document, report)) return undefined
  const { cluster, chain, secret, 'secret-file': secretFile } = document.options
  if (cluster === undefined || chain === undefined) return undefined
  if (!/^[\w-]{1,64}$/.test(cluster.text))
    report(cluster.source, 'cluster must consist of 1 to 64 letters, digits, dashes or underscores')

  const hosts = readHosts(document, report)
  const feed = readFeed(document, { hosts, cluster: cluster.text }, report)

  const hasSecret = Boolean(
    secret ?? secretFile ?? environment['DROVER_SECRET'] ?? environment['DROVER_SECRET_FILE'],
  )
  if (secret && secretFile) report(secret.source, 'set either secret or secretFile')
  if (!hasSecret && !hosts.every(isLoopback))
    report(
      document.source,
      'processes on several machines need a shared secret: set secretFile, as drover init does',
    )

  const { tls } = document.sections
  if (tls !== undefined && Object.keys(tls.options).length < 3)
    report(tls.source, 'tls needs cert, key and ca')

  if (feed === undefined) return undefined
  return {
    path,
    cluster: cluster.text,
    chain: chain.text,
    chainId: checkChain(chain, feed, report),
    hasSecret,
    hosts,
    feed,
    control: readControl(document, { hosts, cluster: cluster.text }, report),
    document,
  }
}

/** Returns the options in a top-level section, which may be absent. */
export function optionsIn(document: Section, name: SectionName): FileOptions {
  return document.sections[name]?.options ?? {}
}

/**
 * Returns the `serve` option of a host's replica, which selects the data that it serves, such as `all` or
 * `none`. Returns undefined if the host has no replica.
 */
export function servedBy({ roles, entry }: Host, document: Section): string | undefined {
  const { serve } = { ...optionsIn(document, 'replica'), ...entry.sections['replica']?.options }
  return roles.includes('replica') ? serve?.text || 'all' : undefined
}

/** Returns true if the host's address is reachable only from the host itself. */
export function isLoopback({ address }: Host): boolean {
  return address !== undefined && isLocal(`${address}:0`)
}

/** Returns true if a listener on this host accepts connections on all addresses. */
export function isWildcard(host: string): boolean {
  return /^(0\.0\.0\.0|::|\[::\])$/.test(host)
}

/** Returns true if all machines have the same loopback address, as in the file of `drover dev`. */
export function isOneHost(hosts: readonly Host[]): boolean {
  return hosts.every((host) => isLoopback(host) && host.address === hosts[0]?.address)
}

/** Splits `HOST:PORT`. Returns undefined for anything else. */
export function splitAddress(address: string): { readonly host: string; readonly port: number } | undefined {
  const [, host, port] = HOST_AND_PORT.exec(address) ?? []
  return host === undefined || Number(port) > 65_535 ? undefined : { host, port: Number(port) }
}

/** Returns an IP address or host name in the form that precedes a port, or undefined if it is neither. */
export function parseHost(text: string): string | undefined {
  const bare = text.replace(/^\[(.*)\]$/, '$1').toLowerCase()
  if (isWildcard(bare)) return undefined
  if (isIP(bare) === 6) return `[${bare}]`
  return isIP(bare) === 4 || HOST_NAME.test(bare) ? bare : undefined
}

/**
 * Returns warnings about a valid topology: the single points of failure in a cluster of several machines, a feed
 * that is never trimmed, and rate limits that gateways cannot share.
 */
export function warningsOf({ hosts, feed, control, document }: Topology): string[] {
  const hasStore = control.address !== undefined || document.sections['machines'] !== undefined
  if (!hasStore && optionsIn(document, 'gateway')['keys'] !== undefined)
    return [
      'Without a control store, each gateway allows an API key its whole rate. If you run several gateways, set control.etcd or control.members.',
    ]
  if (hosts.length < 2 || isOneHost(hosts)) return []

  const withRole = (role: Role): Host[] => hosts.filter(({ roles }) => roles.includes(role))
  const masters = withRole('master')
  const replicas = withRole('replica').filter((host) => servedBy(host, document) !== 'none')
  const gateways = withRole('gateway')
  const warnings: string[] = []

  if (feed.kind === 'embedded')
    warnings.push(
      `The feed is on ${feed.host.name} alone. While that machine is down, replicas get no new blocks, and if its disk is lost, every replica must copy the state again. With Kafka, the cluster survives the loss of any one machine.`,
    )

  if (masters.length === 1)
    warnings.push(
      `The only master is on ${masters[0]?.name}. While it is down, the cluster serves no new blocks and accepts no transactions.`,
    )
  const node = sharedNodeOf(masters, document)
  if (node)
    warnings.push(
      `All masters use the node at ${node}. While it is down, the cluster serves no new blocks and accepts no transactions. Give each master its own, with master.client in its machine's entry.`,
    )

  if (replicas.length === 1)
    warnings.push(`The only replica is on ${replicas[0]?.name}. While it is down, the node serves all reads.`)

  if (control.kind === 'built-in' && gateways.length === 2) {
    const warning = twoGatewaysWarning(gateways, { feed, document })
    if (warning !== undefined) warnings.push(warning)
  }
  if (control.host)
    warnings.push(
      `The control store is on ${control.host.name} alone. Remove control.standalone, and use three gateways or etcd.`,
    )

  if (document.sections['snapshots'] === undefined)
    warnings.push('Without snapshots, the feed is never trimmed, and grows with the chain.')
  return warnings
}

/**
 * Returns the warning for a built-in control store on two gateways, if one applies. The gateway whose address
 * sorts first is the store's only voter, so the store is down whenever that machine is.
 *
 * The other gateway's head then advances only under two conditions. It must have `consistency: session`,
 * which lets it serve its own head without a read lease. The feed must also be on another machine than the
 * voter, because a gateway cannot follow the node without the store.
 */
function twoGatewaysWarning(
  gateways: readonly Host[],
  { feed, document }: Pick<Topology, 'feed' | 'document'>,
): string | undefined {
  const sorted = gateways.toSorted((a, b) => (`${a.address}:` < `${b.address}:` ? -1 : 1))
  const [voter, other] = sorted as [Host, Host]

  const { consistency } = { ...optionsIn(document, 'gateway'), ...other.entry.sections['gateway']?.options }
  if (consistency?.text !== 'session')
    return 'With two gateways, the built-in control store has one voter, and does not survive the loss of its machine. Add a third gateway, or see docs/production/two-machines.md.'

  if (feed.kind === 'embedded' && feed.host === voter)
    return `${voter.name} has both the feed and the control store's only voter, so the head stops while it is down. Set feed.embedded to ${other.name}.`
  return undefined
}

/**
 * Returns the host of the node if there are several masters and all follow that one. An IPC socket or a loopback
 * address does not count, because it refers to another node on each machine.
 */
function sharedNodeOf(masters: readonly Host[], document: Section): string | undefined {
  const hosts = masters.map(({ entry }) => {
    const client = entry.sections['master']?.options['client'] ?? optionsIn(document, 'master')['client']
    const url = URL.parse(client?.text ?? '')
    return url?.hostname && !isLocal(`${url.hostname}:0`) ? url.host : undefined
  })
  return hosts.length > 1 && new Set(hosts).size === 1 ? hosts[0] : undefined
}

/**
 * Reports the unset variables in options that determine the topology, and returns true if there are none. Every
 * command needs these, whereas any other variable is needed only by the commands that use its option.
 */
function checkStructuralVariables(document: Section, report: Report): boolean {
  const { machines, ...sections } = document.sections
  const entries = Object.values(machines?.sections ?? {})
  const all = [
    document,
    ...Object.values(sections),
    ...entries,
    ...entries.flatMap((entry) => Object.values(entry.sections)),
  ]

  const isStructural = (flag: string): boolean =>
    STRUCTURAL_FLAGS.test(flag) || (machines !== undefined && /^(listen|advertise)$/.test(flag))
  const missing = all.flatMap(({ options }) =>
    Object.entries(options).filter(([flag, { unset }]) => unset !== undefined && isStructural(flag)),
  )
  for (const { options } of entries) if (options['host']?.unset) missing.push(['host', options['host']])

  for (const [, { source, unset }] of missing) report(source, `the variable ${unset} is not set`)
  return missing.length === 0
}

/** Reads and checks the machines. For a file without any, it checks `join`, and returns the placeholder host. */
function readHosts(document: Section, report: Report): Host[] {
  const { machines } = document.sections
  const { join } = document.options
  if (machines === undefined) {
    if (!join?.text && !join?.unset)
      report(document.source, 'the file needs machines, or join with the addresses of some members')
    else if (!join.unset) checkAddresses(join, 'join', report)
    return [
      {
        name: undefined,
        address: undefined,
        roles: ROLES,
        entry: { ...document, options: {}, sections: {} },
      },
    ]
  }

  if (join !== undefined) report(join.source, 'join follows from machines: remove one of them')
  const hosts = Object.entries(machines.sections).map(([name, entry]) => readHost(name, entry, report))

  // Machines may share an address only if all have the same loopback address. A loopback address is valid only
  // if no machine has an external one.
  const hasExternalAddress = hosts.some((host) => host.address !== undefined && !isLoopback(host))
  for (const host of hosts) {
    const first = hosts.find(({ address }) => address !== undefined && address === host.address)
    const repeatsAddress = first !== undefined && first !== host
    if (repeatsAddress && !isOneHost(hosts))
      report(host.entry.source, `${host.name} has the same address as ${first.name}`)
    if (isLoopback(host) && hasExternalAddress)
      report(host.entry.source, `the other machines cannot reach ${host.name} at a loopback address`)
  }

  for (const role of ['master', 'replica', 'gateway'] as const)
    if (!hosts.some(({ roles }) => roles.includes(role)))
      report(machines.source, `no machine has the role ${role}`)

  const served = hosts.flatMap((host) => servedBy(host, document) ?? [])
  if (served.length > 0 && served.every((data) => data === 'none'))
    report(machines.source, 'every replica has serve: none; set it only for those that take snapshots')
  return hosts
}

function readHost(name: string, entry: Section, report: Report): Host {
  const address = parseHost(entry.options['address']?.text ?? '')
  if (address === undefined)
    report(
      entry.options['address']?.source ?? entry.source,
      `machines.${name}.address must be an IP address or a host name that others can reach, without a port`,
    )

  const { host } = entry.options
  if (host !== undefined && !isWildcard(host.text) && parseHost(host.text) === undefined)
    report(host.source, `machines.${name}.host must be an IP address or a host name, without a port`)

  const { text = '', source = entry.source } = entry.options['roles'] ?? {}
  const listed = text.split(',').filter(Boolean)
  for (const role of listed.filter((one) => !ROLES.includes(one as Role)))
    report(source, `unknown role "${role}"; ${adviseOnRole(role)}`)
  if (new Set(listed).size < listed.length) report(source, `${name} lists a role twice`)

  for (const [role, section] of Object.entries(entry.sections))
    if (!listed.includes(role)) report(section.source, `${name} has options for a ${role}, but not that role`)
  return { name, address, roles: ROLES.filter((role) => listed.includes(role)), entry }
}

/** Returns advice for an unknown entry in a machine's `roles`. */
function adviseOnRole(role: string): string {
  if (['feed', 'control', 'snapshots'].includes(role)) return `it follows from the top-level key "${role}"`

  const similar = nearest(role, ROLES)
  return similar ? `did you mean "${similar}"?` : `the roles are ${ROLES.join(', ')}`
}

/** Reads and checks the `feed` section. Returns undefined if it does not determine a feed. */
function readFeed(
  document: Section,
  { hosts, cluster }: { readonly hosts: readonly Host[]; readonly cluster: string },
  report: Report,
): Topology['feed'] | undefined {
  const options = optionsIn(document, 'feed')
  const { kafka, embedded, generation } = options

  // Reject the keys of the embedded feed together with Kafka, and the keys of Kafka without it.
  const usesKafka = kafka !== undefined
  for (const [flag, { source }] of Object.entries(options)) {
    const appliesToBoth = flag === 'accept-history-loss' || flag === 'generation'
    const isKafkaKey = flag.startsWith('kafka')
    if (!appliesToBoth && isKafkaKey !== usesKafka)
      report(source, `feed.${keyOf(flag)} ${usesKafka ? 'cannot be combined with' : 'requires'} feed.kafka`)
  }

  if (kafka !== undefined) {
    checkAddresses(kafka, 'feed.kafka', report)
    return {
      kind: 'kafka',
      address: `kafka://${kafka.text}/${cluster}${generation ? `?generation=${generation.text}` : ''}`,
    }
  }

  const [first] = hosts
  if (first === undefined) return undefined

  // Without `embedded`, only a cluster of one machine has a feed by default.
  if (embedded === undefined) {
    if (hosts.length === 1 && first.name !== undefined)
      return { kind: 'embedded', host: first, address: undefined }
    const source = (document.sections['feed'] ?? document).source
    report(
      source,
      `the cluster needs a feed: set feed.kafka to the brokers, or feed.embedded to ${first.name ? 'a machine' : 'HOST:PORT'}`,
    )
    return undefined
  }

  // In a file without machines, `embedded` is an address. Otherwise it is the name of a machine.
  if (first.name === undefined) {
    checkAddresses(embedded, 'feed.embedded', report)
    return { kind: 'embedded', host: first, address: embedded.text }
  }

  const host = hosts.find(({ name }) => name === embedded.text)
  if (host !== undefined) return { kind: 'embedded', host, address: undefined }
  report(
    embedded.source,
    `feed.embedded must be one of the machines: ${hosts.map(({ name }) => name).join(', ')}`,
  )
  return undefined
}

/** Reads and checks the `control` section. */
function readControl(
  document: Section,
  { hosts, cluster }: { readonly hosts: readonly Host[]; readonly cluster: string },
  report: Report,
): Topology['control'] {
  const options = optionsIn(document, 'control')
  const { etcd, members, standalone } = options
  const urls = etcd?.text.split(',') ?? []
  const isTls = urls.some((url) => url.startsWith('https://'))
  for (const [flag, { source }] of Object.entries(options))
    if (/^etcd-(ca|cert|key)$/.test(flag) && !isTls)
      report(source, `control.${keyOf(flag)} requires https:// URLs in control.etcd`)

  if (members !== undefined) {
    if (etcd ?? document.sections['machines'])
      report(
        members.source,
        `control.members cannot be combined with ${etcd ? 'control.etcd' : 'machines, whose gateways are the members'}`,
      )
    checkAddresses(members, 'control.members', report)
  }

  if (standalone !== undefined) {
    const { host: address, port } = splitAddress(standalone.text) ?? {}
    const host = hosts.find((one) => one.address === address)
    if (!port || !host)
      report(standalone.source, "control.standalone must be a machine's address with a port")
    if (etcd) report(standalone.source, 'control.standalone cannot be combined with control.etcd')
    return { kind: 'standalone', address: standalone.text, host }
  }

  if (etcd === undefined) return { kind: 'built-in', address: members?.text }

  const addresses = urls.map((url) =>
    url.replace(isTls ? /^https:\/\// : /^http:\/\//, '').replace(/\/$/, ''),
  )
  if (!addresses.every(splitAddress))
    report(etcd.source, 'control.etcd must be a list of http://HOST:PORT, or of https://HOST:PORT')
  return { kind: 'etcd', address: `${isTls ? 'etcds' : 'etcd'}://${addresses.join()}/${cluster}` }
}

/** Checks that an option is a list of distinct `HOST:PORT` addresses. */
function checkAddresses({ text, source }: FileOption, key: string, report: Report): void {
  const addresses = text.split(',')
  if (!addresses.every((address) => splitAddress(address)?.port))
    report(source, `each address in ${key} must be HOST:PORT`)
  else if (new Set(addresses).size < addresses.length) report(source, `${key} lists an address twice`)
}

/** Checks the `chain` key. Returns the chain ID for a Kafka feed, whose topic needs it, and otherwise undefined. */
function checkChain(
  { text, source }: FileOption,
  feed: Topology['feed'],
  report: Report,
): string | undefined {
  const name = text.toLowerCase()
  const isFile = /[/\\]/.test(text)
  const isChainId = /^(\d{1,19}|0x[\da-f]{1,16})$/.test(name)
  if (!isFile && !PRESET_NAMES.includes(name) && !isChainId) {
    const similar = nearest(name, PRESET_NAMES)
    report(
      source,
      `chain must be ${PRESET_NAMES.join(', ')}, a chain ID or the path of a genesis file${similar ? `; did you mean "${similar}"?` : ''}`,
    )
    return undefined
  }

  if (feed.kind !== 'kafka') return undefined
  try {
    return String(readChainId(text))
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    report(source, error.message)
    return undefined
  }
}
