/**
 * The last step in reading a cluster file. It checks the options that the file gives each process, and that
 * no two processes use the same port, directory, address or id.
 */
import { type FileOptions, resolveOptions } from '#service/options/parse.ts'
import { parseGroupName } from '#service/options/roles/control.ts'
import { checkEnodes, checkRethDatadir, checkServeMode } from '#service/options/roles/replica.ts'
import { locationKind } from '#service/options/roles/snapshot.ts'
import { checkLinkAddress } from '#service/runtime/members.ts'
import { GOSSIP_LOCATION } from '#cluster/snapshot/options.ts'
import { checkRetention } from '#cluster/feed/server/retention.ts'
import { checkForwardLists } from '#gateway/calls/policy.ts'
import { MAX_LAG_FORMS, parseMaxLag } from '#gateway/group/freshness.ts'
import { checkRpcPrefix } from '#gateway/auth/caller.ts'
import { parseCorsOrigins } from '#ethereum/rpc/server/cors.ts'
import { parseCosts } from '#gateway/rate-limit/costs.ts'
import { isLocal } from '#base/io/net/transport.ts'
import { Fault } from '#base/lib/fault.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { createCallerResolver } from '#base/lib/fairness/caller-address.ts'
import type { Report } from './document.ts'
import { keyOf, PROCESS_OPTIONS, withKeys } from './layout.ts'
import { addressOf, type Member, memberOptions, membersOn, snapshotJobsOn } from './processes.ts'
import { type Host, isWildcard, optionsIn, parseHost, splitAddress, type Topology } from './topology.ts'
import { checkMethodLists } from '#gateway/forward/prefer-node.ts'
import { takesUser } from '#service/runtime/credentials/kafka.ts'

/** A resource that only one process may use: a port, a directory, an address or an id. */
interface Claim {
  /** Describes the resource. Two claims of the same resource have the same text. */
  readonly what: string
  /** The key and the machine that use the resource. */
  readonly owner: string
  /** `FILE:LINE` of that key. */
  readonly source: string
  /** For a port: the address that it is bound to. */
  readonly bound?: string
  /** True for the port of a node, which several masters may follow. */
  readonly isNode: boolean
}

/** The flags of each HTTP listener: its port and its host. */
export const HTTP_LISTENERS = ['', 'admin-', 'metrics-', 'control-'].map(
  (prefix) => [`${prefix}port`, `${prefix}host`] as const,
)
/** Pairs of flags, of which the first has no effect without the second. */
const NEEDS = [
  ['https-cert', 'https-key'],
  ['https-key', 'https-cert'],
  ['engine', 'engine-jwt'],
  ['etcd-cert', 'etcd-key'],
  ['etcd-key', 'etcd-cert'],
  ['kafka-ca', 'kafka-tls'],
  ['kafka-user', 'kafka-sasl'],
  ['kafka-user', 'kafka-password'],
  ['kafka-password', 'kafka-user'],
] as const
/** The values that turn an option off, so that it does not satisfy `NEEDS`. */
const OFF: Readonly<Record<string, string>> = { 'kafka-tls': 'false', 'kafka-sasl': 'none' }

/** Reports the mistakes that show only once the options of every process are known. */
export function checkConflicts(topology: Topology, report: Report): void {
  const claims: Claim[] = []
  for (const host of topology.hosts)
    for (const role of membersOn(topology, host)) {
      const process = { topology, host, role, options: memberOptions(topology, host, role) }
      checkProcess(process, report)
      // A host without a name is only the placeholder of a file that lists no machines.
      if (host.name !== undefined) claims.push(...claimsOf(process))
    }

  checkClaims(claims, report)
  checkSnapshots(topology, report)
}

/**
 * Reports each claim of a resource that an earlier claim already uses. Two claims of a node's port do not
 * conflict, because masters may share a node.
 */
function checkClaims(claims: readonly Claim[], report: Report): void {
  for (const same of Map.groupBy(claims, ({ what }) => what).values())
    for (const [i, claim] of same.entries()) {
      const earlier = same
        .slice(0, i)
        .find((other) => overlap(other.bound, claim.bound) && !(other.isNode && claim.isNode))
      if (earlier !== undefined)
        report(claim.source, `${earlier.owner} and ${claim.owner} both use ${claim.what}`)
    }
}

/** One role on one machine, with its derived options. */
interface Process {
  readonly topology: Topology
  readonly host: Host
  readonly role: Member
  readonly options: FileOptions
}

function checkProcess(process: Process, report: Report): void {
  checkInternalAddress(process, report)
  checkDependentKeys(process, report)
  checkAuthentication(process, report)

  if (process.options['control-datadir'] && process.topology.control.kind === 'etcd')
    report(sourceOf(process, 'control-datadir'), 'controlDatadir cannot be combined with control.etcd')
  if (process.role === 'master') checkMaster(process, report)
  if (process.role === 'dashboard') checkDashboard(process, report)

  checkValues(process, report)
}

/** Checks the form of `listen` and `advertise`, unless they depend on a variable that is not set. */
function checkInternalAddress(process: Process, report: Report): void {
  const { role } = process
  const { listen, advertise } = process.options
  if (listen && !listen.unset && !splitAddress(listen.text)?.port)
    report(sourceOf(process, 'listen'), `${role}.listen must be HOST:PORT`)

  if (!advertise || advertise.unset) return
  const advertised = splitAddress(advertise.text)
  if (advertised?.port === 0 || !parseHost(advertised?.host ?? advertise.text))
    report(
      sourceOf(process, 'advertise'),
      `${role}.advertise must be a HOST or HOST:PORT that others can reach`,
    )
}

/** Reports the keys that are set without another key that they need. */
function checkDependentKeys(process: Process, report: Report): void {
  const { options } = process
  for (const [flag, needed] of NEEDS)
    if (options[flag] && (!options[needed] || options[needed].text === OFF[needed]))
      report(sourceOf(process, flag), `${keyOf(flag)} requires ${keyOf(needed)}`)

  const sasl = options['kafka-sasl']
  if (sasl === undefined || sasl.unset || sasl.text === OFF['kafka-sasl']) return

  const source = sourceOf(process, 'kafka-sasl')
  if (takesUser(sasl.text) && !options['kafka-user']) report(source, 'kafkaSasl requires kafkaUser')
  if (!takesUser(sasl.text) && options['kafka-user'])
    report(source, `kafkaSasl: ${sasl.text} takes no kafkaUser`)
  if (/^aws-msk-iam$/i.test(sasl.text) && (options['kafka-tls']?.text ?? 'false') === 'false')
    report(source, 'kafkaSasl: aws-msk-iam requires kafkaTls')
}

/** Reports an internal port without a secret, or a control port without a token, where one is needed. */
function checkAuthentication(process: Process, report: Report): void {
  const { topology, host, role, options } = process
  const isExposed = (address: string | undefined): boolean => !!address && !isLocal(address)

  if (
    !topology.hasSecret &&
    (isExposed(options['listen']?.text) || isExposed(addressOf(topology, host, role)))
  )
    report(
      sourceOf(process, 'listen'),
      `a ${role} that other machines can reach needs a shared secret: set secretFile`,
    )

  if (!options['control-port'] || options['control-token-file']) return
  const controlHost = options['control-host']?.text || 'localhost'
  if (topology.hasSecret || isExposed(`${controlHost}:0`))
    report(sourceOf(process, 'control-port'), 'controlPort requires controlTokenFile')
}

function checkMaster(process: Process, report: Report): void {
  const { topology, host, options } = process
  const isChainFile = /[/\\]/.test(topology.chain)
  if (options['genesis'] && isChainFile)
    report(
      sourceOf(process, 'genesis'),
      "genesis has the chain's rules already: set chain to the chain ID instead of a file",
    )

  if (host.name !== undefined && !options['client'])
    report(host.entry.source, `the master on ${host.name} needs a node: set master.client`)
}

function checkDashboard(process: Process, report: Report): void {
  const { host, options } = process
  if (host.name !== undefined && !options['gateway'])
    report(
      host.entry.source,
      `the dashboard on ${host.name} cannot reach the admin port of a gateway: move it to a machine with a gateway, or set gateway.adminHost`,
    )

  const isExposed = options['host']?.text && !isLocal(`${options['host'].text}:0`)
  const isProtected = options['dashboard-token-file'] && options['https-cert']
  if (isExposed && !isProtected)
    report(
      sourceOf(process, 'host'),
      'a dashboard that other machines can reach needs dashboardTokenFile, and tls or httpsCert',
    )
}

/**
 * Parses the values that a role parses only at its start, such as lists of addresses, and reports the first
 * failure. The message then names keys of the cluster file in place of flags.
 */
function checkValues(process: Process, report: Report): void {
  let flag = ''
  try {
    for (const [name, check] of Object.entries(checksOf(process))) {
      flag = name
      check()
    }
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    report(sourceOf(process, flag), withKeys(error.message))
  }
}

/**
 * Returns the checks that a role makes at its start, of values that its option table treats as plain text.
 * Each check is keyed by the flag at whose line a failure is reported. None of these values is secret, so an
 * error may quote them.
 */
function checksOf({ topology, role, options }: Process): Record<string, () => unknown> {
  const file = Object.fromEntries(Object.entries(options).filter(([, { unset }]) => unset === undefined))
  const valuesOf = <T extends OptionTable>(table: T): OptionValues<T> =>
    resolveOptions(table, { args: [], environment: {}, file }).values

  // Skip a location that is inherited from the `snapshots` section, for which `checkSnapshots` has stricter rules.
  const shared = optionsIn(topology.document, 'snapshots')['snapshots']
  const checkLocations = (all: readonly string[]): void => {
    if (options['snapshots'] === shared) return
    for (const location of all) locationKind(location) // throws if it is invalid
  }

  if (role === 'feed') {
    // Check that a retention limit comes with `accept-history-loss`. The computed key only selects the line at
    // which a failure is reported.
    const values = valuesOf(PROCESS_OPTIONS.feed)
    return {
      [values.acceptHistoryLoss ? 'retention-size' : 'accept-history-loss']: () => checkRetention(values),
    }
  }

  if (role === 'master') {
    const values = valuesOf(PROCESS_OPTIONS.master)
    return {
      'state-sync-enode': () => checkEnodes(values),
      'state-from': () => values.stateFrom.map((address) => checkLinkAddress(address, '--state-from')),
      snapshots: () => checkLocations(values.snapshots),
    }
  }

  if (role === 'replica') {
    const values = valuesOf(PROCESS_OPTIONS.replica)
    return {
      'state-sync-enode': () => checkEnodes(values),
      'reth-datadir': () => checkRethDatadir(values),
      snapshots: () => checkLocations(values.snapshots.filter((one) => one !== GOSSIP_LOCATION)),
      serve: () => checkServeMode(values),
      masters: () => values.masters.map((address) => checkLinkAddress(address, '--masters')),
      'state-from': () => values.stateFrom.map((address) => checkLinkAddress(address, '--state-from')),
      'trusted-proxies': () => checkProxies(values),
    }
  }

  if (role !== 'gateway') return {}
  const values = valuesOf(PROCESS_OPTIONS.gateway)
  return {
    'max-lag': () => {
      if (values.maxLagText !== undefined && parseMaxLag(values.maxLagText) === undefined)
        throw new Fault('options/invalid', `--max-lag must be ${MAX_LAG_FORMS}`)
    },
    replicas: () => values.replicas.map((address) => checkLinkAddress(address, '--replicas')),
    masters: () => values.masters.map((address) => checkLinkAddress(address, '--masters')),
    'forward-methods': () => checkForwardLists({ forwardMethods: values.forwardMethods }),
    'deny-methods': () => checkForwardLists(values),
    'prefer-node': () => checkMethodLists({ preferNode: values.preferNode }),
    'skip-self-check': () => checkMethodLists({ skipSelfCheck: values.skipSelfCheck }),
    costs: () => parseCosts(values.costs, values.forwardMethods),
    'trusted-proxies': () => checkProxies(values),
    group: () => parseGroupName(values.group),
    'cors-origins': () => parseCorsOrigins(values),
    'rpc-prefix': () => checkRpcPrefix(values),
  }
}

function checkProxies({ trustedProxies }: { readonly trustedProxies: readonly string[] }): void {
  if (createCallerResolver(trustedProxies) === undefined)
    throw new Fault(
      'options/invalid',
      '--trusted-proxies must list IP addresses or networks, such as 10.0.0.0/8',
    )
}

/** Lists the addresses, ids, directories and ports that a process uses. */
function claimsOf(process: Process): Claim[] {
  const { topology, host, role, options } = process
  // Name the first machine with this address, because machines with one address share their ports and directories.
  const where = topology.hosts.find(({ address }) => address === host.address)?.name

  /** Returns an option's value or default, or undefined if the role has no such option. */
  const textOf = (flag: string): string | undefined => {
    const spec = Object.values<OptionTable[string]>(PROCESS_OPTIONS[role]).find((one) => one.flag === flag)
    return spec && (options[flag]?.text ?? spec.default)
  }
  const claim = (flag: string, what: string): Claim => ({
    what,
    owner: `${role}.${keyOf(flag)} of ${host.name}`,
    source: sourceOf(process, flag),
    isNode: flag === 'client',
  })

  const claims = [claim('advertise', `the address ${addressOf(topology, host, role)}`)]
  if (textOf('id')) claims.push(claim('id', `the id ${textOf('id')}`))
  for (const flag of ['datadir', 'base-datadir', 'control-datadir'])
    if (textOf(flag)) claims.push(claim(flag, `${textOf(flag)} on ${where}`))

  // Add the ports that the process listens on. Port 0 is not a fixed port, so it cannot conflict.
  const claimPort = (flag: string, { host: bound = '', port = 0 } = {}, owner?: string): void => {
    const base = claim(flag, `port ${port} on ${where}`)
    if (port > 0) claims.push({ ...base, bound, owner: owner ?? base.owner })
  }
  claimPort('listen', splitAddress(textOf('listen') ?? ''))
  for (const [flag, hostFlag] of HTTP_LISTENERS)
    claimPort(flag, { host: textOf(hostFlag) ?? '', port: Number(textOf(flag) ?? 0) })

  // Add the metrics ports of the snapshot jobs, which follow from the replica's port.
  if (role === 'replica')
    for (const job of snapshotJobsOn(topology, host))
      claimPort('port', job, `the metrics of the ${job.role} job of ${host.name}`)

  // Add the port of the master's node, if the node runs on this machine.
  if (role === 'master') {
    const client = URL.parse(options['client']?.text.replace(/^(?!\w+:\/\/)/, 'http://') ?? '')
    if (client && (isLocal(`${client.hostname}:0`) || client.hostname === host.address))
      claimPort('client', { host: client.hostname, port: Number(client.port) })
  }
  return claims
}

/**
 * Returns true if listeners bound to these two addresses would conflict on the same port: the addresses are
 * equal, or one is a wildcard.
 */
function overlap(a = '', b = ''): boolean {
  const plain = (host: string): string => host.replace('localhost', '127.0.0.1').replaceAll(/[[\]]/g, '')
  return plain(a) === plain(b) || isWildcard(a) || isWildcard(b)
}

function checkSnapshots({ document, feed }: Topology, report: Report): void {
  const { snapshots: url, trim } = optionsIn(document, 'snapshots')
  if (url === undefined) return

  const isBucketOrDirectory = url.text !== GOSSIP_LOCATION && /^(s3:\/\/[^/,]|[^:,]+$)/.test(url.text)
  if (!url.unset && !isBucketOrDirectory)
    report(url.source, 'snapshots.url must be s3://BUCKET/PREFIX or a directory')

  const hasTrimSecret = Object.keys(optionsIn(document, 'feed')).some((flag) =>
    flag.startsWith('trim-secret'),
  )
  if (feed.kind === 'embedded' && trim?.text !== 'false' && !hasTrimSecret)
    report(
      url.source,
      'trimming the embedded feed needs a second secret: set feed.trimSecretFile, or snapshots.trim to false',
    )
}

/** Returns `FILE:LINE` of an option or, if the option is derived or absent, of the process's machine. */
function sourceOf({ host, options }: Process, flag: string): string {
  const option = options[flag]
  return option !== undefined && /:\d+$/.test(option.source) ? option.source : host.entry.source
}
