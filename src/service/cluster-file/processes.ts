/**
 * Derives the options of every process from the machines, the feed and the control store in a cluster file. A
 * machine's entry in the file overrides the role's section, which overrides what is derived here.
 *
 * The ports that other machines use listen on the machine's address: the internal ports, on which members
 * connect to each other, a master's HTTP port, and the gateway's public port. Any other port needs no
 * credentials, and so listens on loopback.
 */
import { join } from 'node:path'
import { LOW_FLOOR_BYTES } from '#base/io/storage/disk-floor.ts'
import type { FileOption, FileOptions } from '#service/options/parse.ts'
import { generationPath } from '#service/options/datadir.ts'
import { USUAL_PORTS } from '#cluster/net/options.ts'
import { DEFAULT_DATADIR, PROCESS_OPTIONS, type Role, SECTIONS } from './layout.ts'
import { parseDuration } from '#base/lib/units.ts'
import {
  type Host,
  isLoopback,
  isWildcard,
  optionsIn,
  servedBy,
  splitAddress,
  type Topology,
} from './topology.ts'

/** A process with an internal port. */
export type Member = Role | 'feed' | 'control'

/**
 * A process that `drover run` starts: a member, or one of two scheduled snapshot jobs. The job `snapshot`
 * takes snapshots, and `retain` trims the feed behind them.
 */
export interface Process {
  readonly role: Member | 'snapshot' | 'retain'
  readonly machine: string | undefined
  /** The command, such as `feed serve`, and the arguments that it needs besides `--config` and `--machine`. */
  readonly command: string
  readonly args: readonly string[]
  /** The advertised `HOST:PORT` of its internal port. */
  readonly address: string | undefined
  readonly options: FileOptions
  /** The replica that runs in this gateway's process (`run/combine.ts`). */
  readonly replica?: Process
}

/** The order in which a machine's members stop. Each one stops before those that it depends on. */
export const STOP_ORDER = ['dashboard', 'gateway', 'replica', 'master', 'control', 'feed'] as const
/** A gateway's admin port, unless the file sets another. */
export const ADMIN_PORT = 8611
/**
 * The most gossip seeds in `--join`. Any one seed is enough to join, so a large cluster does not list all its
 * members.
 */
const SEEDS_MAX = 16
/** The number of machines that run the snapshot jobs, and compete to take each snapshot. */
const SNAPSHOT_MACHINES = 3
/**
 * The distance of each job's metrics port from the replica's HTTP port. An offset of 1 is usually the
 * replica's internal port.
 */
export const METRICS_PORT_OFFSETS = { snapshot: 2, retain: 3 }

/** Lists the processes that `drover run` starts on a machine, in the order in which they stop. */
export function processesOf(topology: Topology, host: Host): Process[] {
  const members = membersOn(topology, host).map((role) => ({
    role,
    machine: host.name,
    command: role === 'feed' || role === 'control' ? `${role} serve` : role,
    args: [],
    address: addressOf(topology, host, role),
    options: memberOptions(topology, host, role),
  }))
  return [...snapshotProcesses(topology, host), ...members]
}

/** Lists a machine's roles in `STOP_ORDER`, including the feed host and the standalone control store if it has them. */
export function membersOn({ feed, control }: Topology, { name, roles }: Host): Member[] {
  return STOP_ORDER.filter((role) => {
    if (role === 'feed') return feed.kind === 'embedded' && feed.host.name === name
    if (role === 'control') return control.host !== undefined && control.host.name === name
    return roles.includes(role)
  })
}

/** Returns all options of a role on a machine, by flag. */
export function memberOptions(topology: Topology, host: Host, role: Member): FileOptions {
  const { control: _, ...withoutControl } = clusterOptions(topology)
  const options: Record<string, FileOption> = {
    ...defaultFloor(topology, host),
    // Only gateways use the control store, so that blocks flow whether it is up or not.
    ...(role === 'gateway' ? clusterOptions(topology) : withoutControl),
    ...derived(topology, {
      id: host.name && `${host.name}-${role}`,
      datadir: join(dataPathOf(topology, host), role),
      listen: `${publicHost(host)}:${USUAL_PORTS[role]}`,
      advertise: host.address,
    }),
    ...defaultsOf(topology, host, role),
    ...writtenOptions(topology, host, role),
  }

  // Drop an admin port that equals the public port. A gateway without an admin port serves the admin
  // endpoints on its public port.
  if (Number(options['admin-port']?.text) > 0 && options['admin-port']?.text === options['port']?.text)
    delete options['admin-port']

  // Give each generation of the feed its own data directory, for the roles whose data depends on the feed.
  const { datadir } = options
  if (datadir === undefined || role === 'gateway' || role === 'dashboard') return options
  return { ...options, datadir: { ...datadir, text: generationPath(datadir.text, generationOf(topology)) } }
}

function generationOf({ document }: Topology): number {
  return Number(optionsIn(document, 'feed')['generation']?.text ?? 1)
}

/** Returns the options with which any command connects to the cluster. */
export function clusterOptions(topology: Topology): FileOptions {
  const { document, feed, control, hosts } = topology
  const addressesOf = (role: Member): string[] =>
    hosts
      .filter((host) => membersOn(topology, host).includes(role))
      .flatMap((host) => addressOf(topology, host, role) ?? [])

  // List the masters last among the seeds, because a master joins the gossip only after it has read the feed.
  const seedRoles = ['gateway', 'replica', 'feed', 'master'] as const
  const seeds = seedRoles.flatMap((role) => addressesOf(role).slice(0, SEEDS_MAX / seedRoles.length))

  const generation = generationOf(topology)
  const query = feed.kind === 'embedded' && generation > 1 ? `?generation=${generation}` : ''
  return {
    ...derived(topology, {
      feed: `${feed.address ?? addressesOf('feed')[0]}${query}`,
      chain: topology.chainId,
      control: control.address ?? (addressesOf('gateway').join() || undefined),
      join: seeds.join(),
    }),
    ...pick(document.options, /^(secret|secret-file|join|min-free-disk|max-response-size|log-.*)$/),
    ...optionsIn(document, 'tls'),
    ...pick(optionsIn(document, 'feed'), /^(kafka-|accept-history-loss$)/),
    ...pick(optionsIn(document, 'control'), /^etcd-/),
  }
}

/** Returns the options of the commands that use the cluster's snapshots. */
export function repositoryOptions({ document }: Topology): FileOptions {
  return pick(optionsIn(document, 'snapshots'), /^(snapshots|s3-endpoint)$/)
}

/** Returns the options of `snapshot create` or `snapshot retain` on a machine. */
export function snapshotOptions(
  topology: Topology,
  host: Host | undefined,
  role: 'snapshot' | 'retain',
): FileOptions {
  const { document } = topology
  const replica = host?.roles.includes('replica') ? memberOptions(topology, host, 'replica') : {}
  const keep = {
    text: SECTIONS.snapshots.keep.default,
    source: `derived from ${topology.path}`,
    isDefault: true,
  } as const
  const common = {
    ...clusterOptions(topology),
    ...(document.sections['snapshots'] && { keep }),
    ...pick(optionsIn(document, 'snapshots'), /^(?!interval$)/),
    ...pick(replica, /^(vhosts|min-free-disk|map-size)$/),
  }

  // `snapshot create` reads the replica's store, whereas `snapshot retain` restores into a directory of its own.
  if (role === 'snapshot') return { ...common, ...pick(replica, /^datadir$/) }
  return {
    ...common,
    ...derived(topology, { datadir: host && join(dataPathOf(topology, host), 'snapshots') }),
    ...pick(optionsIn(document, 'feed'), /^trim-secret/),
  }
}

/**
 * Returns the URL of a process's HTTP port, or of a gateway's admin port, and whether that port can be
 * reached from the machine `from`.
 *
 * @param from the machine on which the URL is used, if it is known
 */
export function urlOf(
  topology: Topology,
  { host, role, from }: { readonly host: Host; readonly role: Role; readonly from: Host | undefined },
): { readonly url: string; readonly isReachable: boolean } {
  const written = writtenOptions(topology, host, role)
  const prefix = role === 'gateway' ? 'admin-' : ''
  const bound = written[`${prefix}host`]?.text || (role === 'master' ? publicHost(host) : privateHost(host))
  const usualPort = role === 'gateway' ? ADMIN_PORT : PROCESS_OPTIONS[role].port.default
  const port = written[`${prefix}port`]?.text || usualPort

  // On the process's own machine, connect to the address that the port is bound to, with brackets around IPv6.
  if (from?.name === host.name) {
    const address = isWildcard(bound) ? privateHost(host) : bound.replace(/^([^[]*:.*)$/, '[$1]')
    return { url: `http://${address}:${port}`, isReachable: true }
  }

  const isBoundToLoopback = /^(127\.|localhost$|\[?::1\]?$)/.test(bound)
  return {
    url: `http://${host.address ?? privateHost(host)}:${port}`,
    isReachable: isLoopback(host) || !isBoundToLoopback,
  }
}

/** Keeps the options whose flags match. */
export function pick(options: FileOptions, flags: RegExp): FileOptions {
  return Object.fromEntries(Object.entries(options).filter(([flag]) => flags.test(flag)))
}

/**
 * Converts values to options whose source is "derived from FILE", for messages. It drops those that are
 * undefined.
 */
export function derived(
  { path }: Topology,
  values: Readonly<Record<string, string | number | boolean | undefined>>,
): FileOptions {
  const present = Object.entries(values).filter(([, value]) => value !== undefined)
  return Object.fromEntries(
    present.map(([flag, value]) => [flag, { text: String(value), source: `derived from ${path}` }]),
  )
}

/**
 * Returns a low default for `--min-free-disk` if the machine is known to run no node. The usual default is
 * higher, so that Drover never fills a disk that it shares with a node. A machine is known to run none if
 * every master is on another machine, and reaches its node there over IPC or loopback.
 */
function defaultFloor(topology: Topology, host: Host): FileOptions {
  const masters = topology.hosts.filter(({ roles }) => roles.includes('master'))
  const isNodeElsewhere = (master: Host): boolean => {
    const client = writtenOptions(topology, master, 'master')['client']?.text ?? ''
    const isBesideMaster = /^(ipc:|[^:]+$|\w+:\/\/(127\.|localhost[:/]))/.test(client)
    return master.address !== host.address && isBesideMaster
  }

  const hasNoNode = !isLoopback(host) && masters.every(isNodeElsewhere)
  return derived(topology, { 'min-free-disk': hasNoNode ? LOW_FLOOR_BYTES : undefined })
}

/** Returns the defaults that the cluster file gives to one role in particular. */
function defaultsOf(topology: Topology, host: Host, role: Member): FileOptions {
  const { document, control } = topology
  const anyHost = withoutBrackets(publicHost(host))
  const ownHost = withoutBrackets(privateHost(host))
  const written = writtenOptions(topology, host, role)

  switch (role) {
    case 'feed':
      return derived(topology, { 'metrics-host': ownHost })
    case 'control':
      return derived(topology, {
        id: 'control-1',
        'control-id': 1,
        'control-initial-cluster': `1=${control.address}`,
        'control-datadir': join(dataPathOf(topology, host), 'control'),
        listen: `${publicHost(host)}:${splitAddress(control.address ?? '')?.port}`,
      })
    case 'master':
      return {
        ...derived(topology, { host: anyHost }),
        ...pick(document.options, /^(cluster|chain)$/),
        ...repositoryOptions(topology),
      }
    case 'replica': {
      const genesis = pick(optionsIn(document, 'master'), /^genesis$/)
      // Sync the state, unless the replica builds it from genesis or stores only blocks and logs (`serve: index`).
      const needsState = !genesis['genesis'] && !/index/.test(written['serve']?.text ?? '')
      return {
        ...derived(topology, { host: ownHost, state: needsState ? 'sync' : undefined }),
        ...genesis,
        ...repositoryOptions(topology),
      }
    }
    case 'gateway': {
      const embedsMember = control.kind === 'built-in' && (control.address ?? host.name) !== undefined
      return derived(topology, {
        host: anyHost,
        'admin-host': ownHost,
        'admin-port': ADMIN_PORT,
        'control-host': ownHost,
        'control-datadir': embedsMember ? join(dataPathOf(topology, host), 'control') : undefined,
        'control-cache-dir': join(dataPathOf(topology, host), 'control-cache'),
      })
    }
    case 'dashboard':
      return dashboardDefaults(topology, host)
  }
}

/** Returns the dashboard's defaults. Other machines can reach it only if it has both a token and a certificate. */
function dashboardDefaults(topology: Topology, host: Host): FileOptions {
  const written = writtenOptions(topology, host, 'dashboard')
  const { 'tls-cert': cert, 'tls-key': key } = optionsIn(topology.document, 'tls')
  const hasToken = written['dashboard-token-file'] !== undefined
  const isPublic = hasToken && (written['https-cert'] ?? cert) !== undefined

  // Prefer the gateway on the same machine, and otherwise take the first one whose admin port is reachable.
  const gateways = topology.hosts
    .filter(({ roles }) => roles.includes('gateway'))
    .map((other) => ({ name: other.name, ...urlOf(topology, { host: other, role: 'gateway', from: host }) }))
    .filter(({ name, isReachable }) => name !== undefined && isReachable)
  const defaults = derived(topology, {
    host: withoutBrackets(isPublic ? publicHost(host) : privateHost(host)),
    gateway: (gateways.find(({ name }) => name === host.name) ?? gateways[0])?.url,
  })

  // Serve HTTPS with the members' certificate, unless the dashboard has its own.
  if (isPublic && !written['https-cert'] && cert && key)
    return { ...defaults, 'https-cert': cert, 'https-key': key }
  return defaults
}

/**
 * Lists the snapshot jobs of a machine with the addresses of their metrics. They listen beside the replica's HTTP
 * port, on 8557 and 8558 by default, so whoever can scrape the replica can scrape them.
 */
export function snapshotJobsOn(
  topology: Topology,
  host: Host,
): { readonly role: 'snapshot' | 'retain'; readonly host: string; readonly port: number }[] {
  const written = topology.document.sections['snapshots']?.options
  if (written === undefined || !snapshotHosts(topology).some(({ name }) => name === host.name)) return []

  const replica = memberOptions(topology, host, 'replica')
  const port = Number(replica['port']?.text || PROCESS_OPTIONS.replica.port.default)
  const roles =
    written['trim']?.text === 'false' ? (['snapshot'] as const) : (['snapshot', 'retain'] as const)
  return roles.map((role) => ({
    role,
    host: replica['host']?.text || PROCESS_OPTIONS.replica.host.default,
    port: port > 0 ? port + METRICS_PORT_OFFSETS[role] : 0,
  }))
}

/**
 * Returns the machines that run the snapshot jobs, each of which needs a replica. Replicas with `serve: none`
 * are preferred, because they store everything and get no requests from gateways.
 */
function snapshotHosts(topology: Topology): Host[] {
  const serving = (data: string): Host[] =>
    topology.hosts.filter((one) => servedBy(one, topology.document) === data)
  const dedicated = serving('none')
  const replicas = dedicated.length > 0 ? dedicated : serving('all')

  // Skip on-demand replicas, because they lack the full state. If all replicas are on-demand, use them
  // anyway, so that the jobs run and report that no replica has the state.
  const complete = replicas.filter(
    (one) => writtenOptions(topology, one, 'replica')['state']?.text !== 'on-demand',
  )
  return (complete.length > 0 ? complete : replicas).slice(0, SNAPSHOT_MACHINES)
}

/** Returns the processes of a machine's snapshot jobs, with their schedules. */
function snapshotProcesses(topology: Topology, host: Host): Process[] {
  const written = topology.document.sections['snapshots']?.options ?? {}
  const { every, retentionTime } = SECTIONS.snapshots
  const everyMs = parseDuration(written[every.flag]?.text ?? every.default) ?? 0
  const retainMs = parseDuration(written[retentionTime.flag]?.text ?? retentionTime.default) ?? 0

  // Trim after each snapshot interval, but no more often than the retention time, for which the feed keeps
  // its records in any case. Each trim is costly, because it first restores a snapshot as a test. `every.max`
  // is the longest interval that is allowed.
  const trimMs = Math.min(Math.max(everyMs, retainMs), every.max)

  return snapshotJobsOn(topology, host).map(({ role, ...metrics }) => ({
    role,
    machine: host.name,
    command: role === 'snapshot' ? 'snapshot create' : 'snapshot retain',
    // These are arguments and not options from the file, so that the same command runs only once if started by hand.
    args: [
      `--interval=${(role === 'snapshot' ? everyMs : trimMs) / 1_000}s`,
      `--metrics-host=${metrics.host}`,
      `--metrics-port=${metrics.port}`,
    ],
    address: undefined,
    options: snapshotOptions(topology, host, role),
  }))
}

/** Returns the advertised `HOST:PORT` of a process, or undefined if the file has no machines. */
export function addressOf(topology: Topology, host: Host, role: Member): string | undefined {
  if (host.address === undefined) return undefined
  if (role === 'control') return topology.control.address

  const { advertise, listen } = writtenOptions(topology, host, role)
  if (advertise !== undefined && splitAddress(advertise.text) !== undefined) return advertise.text
  return `${advertise?.text ?? host.address}:${splitAddress(listen?.text ?? '')?.port ?? USUAL_PORTS[role]}`
}

/** Returns the options that the file sets for a role on a machine. The machine's entry overrides the role's section. */
function writtenOptions({ document }: Topology, { entry }: Host, role: Member): FileOptions {
  return { ...optionsIn(document, role), ...entry.sections[role]?.options }
}

/** Returns the directory in which each role of a machine gets a folder. */
function dataPathOf({ document, hosts }: Topology, host: Host): string {
  const own = host.entry.options['datadir']?.text
  if (own !== undefined) return own

  // Give each machine with a loopback address its own subdirectory, because all of them run on one host.
  const shared = document.options['datadir']?.text ?? DEFAULT_DATADIR
  return hosts.length > 1 && isLoopback(host) ? join(shared, host.name ?? '') : shared
}

/**
 * Returns the address to listen on for a port that other machines use. That is the machine's `host`, or else its
 * `address`. A file without machines has neither, and is for containers, which have a network of their own.
 */
function publicHost({ entry, address }: Host): string {
  const host = entry.options['host']?.text
  if (host === undefined) return address ?? '0.0.0.0'
  return host.includes(':') ? `[${withoutBrackets(host)}]` : host
}

/** Returns the loopback address to listen on for a port that only this machine uses. */
function privateHost(host: Host): string {
  return host.address !== undefined && isLoopback(host) ? host.address : '127.0.0.1'
}

function withoutBrackets(host: string): string {
  return host.replaceAll(/[[\]]/g, '')
}
