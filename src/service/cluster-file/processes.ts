/**
 * Derives the options of every process from a cluster's topology. A machine's entry overrides the role's section, which
 * overrides what is derived here.
 *
 * Internal ports authenticate their callers, and a master's HTTP port its admin requests, so they listen on all
 * addresses, as does the gateway's public port. A port that needs no credentials listens on loopback.
 */
import { join } from 'node:path'
import { LOW_FLOOR_BYTES } from '#base/io/storage/disk-floor.ts'
import type { FileOption, FileOptions } from '#service/options/parse.ts'
import { generationPath } from '#service/options/datadir.ts'
import { USUAL_PORTS } from '#cluster/net/options.ts'
import { DEFAULT_DATADIR, PROCESS_OPTIONS, type Role, SECTIONS } from './layout.ts'
import { parseDuration } from '#base/lib/units.ts'
import { type Host, isLoopback, optionsIn, servedBy, splitAddress, type Topology } from './topology.ts'

/** A process with an internal port. */
export type Member = Role | 'feed' | 'control'

export interface Process {
  readonly role: Member | 'snapshot' | 'retain'
  readonly machine: string | undefined
  /** The command, such as `feed serve`, and the arguments that it needs besides `--config` and `--machine`. */
  readonly command: string
  readonly args: readonly string[]
  /** The advertised `HOST:PORT` of its internal port. */
  readonly address: string | undefined
  readonly options: FileOptions
}

/** Each one stops before those that it depends on. */
export const STOP_ORDER = ['dashboard', 'gateway', 'replica', 'master', 'control', 'feed'] as const
/** A gateway's admin port, unless the file sets another. */
export const ADMIN_PORT = 8611
/** Any one seed is enough to join, so a large cluster does not list all its members. */
const SEEDS_MAX = 16
/** The machines that compete for each snapshot. */
const SNAPSHOT_MACHINES = 3
/** From the replica's HTTP port. The port in between is usually its internal one. */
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

export function membersOn({ feed, control }: Topology, { name, roles }: Host): Member[] {
  return STOP_ORDER.filter((role) => {
    if (role === 'feed') return feed.kind === 'embedded' && feed.host.name === name
    return role === 'control'
      ? control.host !== undefined && control.host.name === name
      : roles.includes(role)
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
  // Without an admin port, a gateway serves the operator's endpoints on its public one.
  if (Number(options['admin-port']?.text) > 0 && options['admin-port']?.text === options['port']?.text)
    delete options['admin-port']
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
  const addressesOf = (role: Member) =>
    hosts.flatMap(
      (host) => (membersOn(topology, host).includes(role) && addressOf(topology, host, role)) || [],
    )
  // A master joins only after it has read the feed, so it is the last resort.
  const seeds = (['gateway', 'replica', 'feed', 'master'] as const).flatMap((role) =>
    addressesOf(role).slice(0, SEEDS_MAX / 4),
  )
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
  return {
    ...clusterOptions(topology),
    ...derived(topology, { keep: document.sections['snapshots'] && SECTIONS.snapshots.keep.default }),
    ...pick(optionsIn(document, 'snapshots'), /^(?!interval$)/),
    ...pick(replica, /^(vhosts|min-free-disk|map-size)$/),
    ...(role === 'snapshot'
      ? pick(replica, /^datadir$/)
      : {
          ...derived(topology, { datadir: host && join(dataPathOf(topology, host), 'snapshots') }),
          ...pick(optionsIn(document, 'feed'), /^trim-secret/),
        }),
  }
}

/**
 * Returns the URL of a process's HTTP port, or of a gateway's admin port.
 *
 * @param from the machine of the caller, if it is known
 */
export function urlOf(
  topology: Topology,
  { host, role, from }: { readonly host: Host; readonly role: Role; readonly from: Host | undefined },
): { readonly url: string; readonly isReachable: boolean } {
  const written = writtenOptions(topology, host, role)
  const prefix = role === 'gateway' ? 'admin-' : ''
  const bound = written[`${prefix}host`]?.text || (role === 'master' ? publicHost(host) : privateHost(host))
  const usual = role === 'gateway' ? ADMIN_PORT : PROCESS_OPTIONS[role].port.default
  const isOwn = from?.name === host.name
  const reached = !isOwn
    ? host.address
    : isWildcard(bound)
      ? privateHost(host)
      : bound.replace(/^([^[]*:.*)$/, '[$1]')
  return {
    url: `http://${reached ?? privateHost(host)}:${written[`${prefix}port`]?.text || usual}`,
    isReachable: isOwn || isLoopback(host) || !/^(127\.|localhost$|\[?::1\]?$)/.test(bound),
  }
}

export function isWildcard(host: string): boolean {
  return /^(0\.0\.0\.0|::|\[::\])$/.test(host)
}

/** Keeps the options whose flags match. */
export function pick(options: FileOptions, flags: RegExp): FileOptions {
  return Object.fromEntries(Object.entries(options).filter(([flag]) => flags.test(flag)))
}

/** Marks values as derived from the file, and drops those that are undefined. */
export function derived(
  { path }: Topology,
  values: Readonly<Record<string, string | number | boolean | undefined>>,
): FileOptions {
  const present = Object.entries(values).filter(([, value]) => value !== undefined)
  return Object.fromEntries(
    present.map(([flag, value]) => [flag, { text: String(value), source: `derived from ${path}` }]),
  )
}

/** Lowers the disk floor of a machine that has no node: it runs no master, and each master is beside its node. */
function defaultFloor(topology: Topology, host: Host): FileOptions {
  const masters = topology.hosts.filter(({ roles }) => roles.includes('master'))
  const isNodeElsewhere = (master: Host): boolean =>
    master.address !== host.address &&
    /^(ipc:|[^:]+$|\w+:\/\/(127\.|localhost[:/]))/.test(
      writtenOptions(topology, master, 'master')['client']?.text ?? '',
    )
  const hasNoNode = !isLoopback(host) && masters.every(isNodeElsewhere)
  return derived(topology, { 'min-free-disk': hasNoNode ? LOW_FLOOR_BYTES : undefined })
}

function defaultsOf(topology: Topology, host: Host, role: Member): FileOptions {
  const { document, control } = topology
  const [anyHost, ownHost] = [publicHost(host), privateHost(host)].map((one) => one.replaceAll(/[[\]]/g, ''))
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

function dashboardDefaults(topology: Topology, host: Host): FileOptions {
  const written = writtenOptions(topology, host, 'dashboard')
  const { 'tls-cert': cert, 'tls-key': key } = optionsIn(topology.document, 'tls')
  const hasToken = written['dashboard-token-file'] !== undefined
  const isPublic = hasToken && (written['https-cert'] ?? cert) !== undefined
  const gateways = topology.hosts
    .filter(({ roles }) => roles.includes('gateway'))
    .map((other) => ({ name: other.name, ...urlOf(topology, { host: other, role: 'gateway', from: host }) }))
    .filter(({ name, isReachable }) => name !== undefined && isReachable)
  return {
    ...derived(topology, {
      host: (isPublic ? publicHost(host) : privateHost(host)).replaceAll(/[[\]]/g, ''),
      gateway: (gateways.find(({ name }) => name === host.name) ?? gateways[0])?.url,
    }),
    ...(isPublic && !written['https-cert'] && cert && key && { 'https-cert': cert, 'https-key': key }),
  }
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
  const serving = (data: string): Host[] =>
    topology.hosts.filter((one) => servedBy(one, topology.document) === data)
  const replicas = serving(serving('none').length > 0 ? 'none' : 'all')
  const complete = replicas.filter(
    (one) => writtenOptions(topology, one, 'replica')['state']?.text !== 'on-demand',
  )
  // If there is none, the jobs report that no replica has the state.
  const takers = (complete.length > 0 ? complete : replicas).slice(0, SNAPSHOT_MACHINES)
  if (written === undefined || !takers.some(({ name }) => name === host.name)) return []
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

function snapshotProcesses(topology: Topology, host: Host): Process[] {
  const written = topology.document.sections['snapshots']?.options ?? {}
  const { every, retentionTime } = SECTIONS.snapshots
  const [everyMs = 0, retainMs = 0] = [every, retentionTime].map(({ flag, default: usual }) =>
    parseDuration(written[flag]?.text ?? usual),
  )
  // Each trim restores a snapshot first, so trims are no more frequent than the retention time makes useful.
  const trimMs = Math.min(Math.max(everyMs, retainMs), every.max)
  return snapshotJobsOn(topology, host).map(({ role, ...metrics }) => ({
    role,
    machine: host.name,
    command: role === 'snapshot' ? 'snapshot create' : 'snapshot retain',
    // As arguments, so that the same command can also be run by hand.
    args: [
      `--interval=${(role === 'snapshot' ? everyMs : trimMs) / 1_000}s`,
      `--metrics-host=${metrics.host}`,
      `--metrics-port=${metrics.port}`,
    ],
    address: undefined,
    options: snapshotOptions(topology, host, role),
  }))
}

/** Returns the advertised address of a process. It is undefined without machines. */
export function addressOf(topology: Topology, host: Host, role: Member): string | undefined {
  if (host.address === undefined) return undefined
  if (role === 'control') return topology.control.address
  const { advertise, listen } = writtenOptions(topology, host, role)
  if (advertise !== undefined && splitAddress(advertise.text) !== undefined) return advertise.text
  return `${advertise?.text ?? host.address}:${splitAddress(listen?.text ?? '')?.port ?? USUAL_PORTS[role]}`
}

function writtenOptions({ document }: Topology, { entry }: Host, role: Member): FileOptions {
  return { ...optionsIn(document, role), ...entry.sections[role]?.options }
}

/** Machines with loopback addresses are really one, so each gets a directory of its own. */
function dataPathOf({ document, hosts }: Topology, host: Host): string {
  const shared = document.options['datadir']?.text ?? DEFAULT_DATADIR
  return (
    host.entry.options['datadir']?.text ??
    (hosts.length > 1 && isLoopback(host) ? join(shared, host.name ?? '') : shared)
  )
}

function publicHost(host: Host): string {
  if (host.address !== undefined && isLoopback(host)) return host.address
  return host.address?.startsWith('[') ? '[::]' : '0.0.0.0'
}

function privateHost(host: Host): string {
  return host.address !== undefined && isLoopback(host) ? host.address : '127.0.0.1'
}
