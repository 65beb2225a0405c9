/** Checks the derived options of all processes: each process's own, and those that must differ between processes. */
import { type FileOption, type FileOptions, resolveOptions } from '#service/options/parse.ts'
import { checkProcesses } from '#service/options/roles/gateway-workers.ts'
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
import { keyOf, PROCESS_OPTIONS } from './layout.ts'
import { addressOf, isWildcard, type Member, memberOptions, membersOn, snapshotJobsOn } from './processes.ts'
import { type Host, optionsIn, parseHost, splitAddress, type Topology } from './topology.ts'
import { checkMethodLists } from '#gateway/forward/prefer-node.ts'

/** Something that only one process may have. */
interface Claim {
  readonly what: string
  readonly owner: string
  readonly source: string
  /** For a port: the address that it is bound to. */
  readonly bound?: string
  /** The port of a node, which several masters may follow. */
  readonly isNode: boolean
}

/** The flags of each HTTP listener: its port and its host. */
export const HTTP_LISTENERS = ['', 'admin-', 'metrics-', 'control-'].map(
  (prefix) => [`${prefix}port`, `${prefix}host`] as const,
)
/** Keys that are useless without another one. */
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
/** The values with which a needed key counts as absent. */
const OFF: Readonly<Record<string, string>> = { 'kafka-tls': 'false', 'kafka-sasl': 'none' }

/** Reports the mistakes that show only once the options of every process are known. */
export function checkConflicts(topology: Topology, report: Report): void {
  const claims: Claim[] = []
  for (const host of topology.hosts)
    for (const role of membersOn(topology, host)) {
      const process = { topology, host, role, options: memberOptions(topology, host, role) }
      checkProcess(process, report)
      if (host.name !== undefined) claims.push(...claimsOf(process))
    }
  for (const same of Map.groupBy(claims, ({ what }) => what).values())
    for (const [i, claim] of same.entries()) {
      const rival = same
        .slice(0, i)
        .find((other) => overlap(other.bound, claim.bound) && !(other.isNode && claim.isNode))
      if (rival !== undefined)
        report(claim.source, `${rival.owner} and ${claim.owner} both use ${claim.what}`)
    }
  checkSnapshots(topology, report)
}

interface Process {
  readonly topology: Topology
  readonly host: Host
  readonly role: Member
  readonly options: FileOptions
}

function checkProcess(process: Process, report: Report): void {
  const { topology, host, role, options } = process
  const at = (flag: string): string => sourceOf(process, options[flag])
  const { listen, advertise } = options
  if (listen && !listen.unset && !splitAddress(listen.text)?.port)
    report(at('listen'), `${role}.listen must be HOST:PORT`)
  const advertised = splitAddress(advertise?.text ?? '')
  if (
    advertise &&
    !advertise.unset &&
    (advertised?.port === 0 || !parseHost(advertised?.host ?? advertise.text))
  )
    report(at('advertise'), `${role}.advertise must be a HOST or HOST:PORT that others can reach`)
  for (const [flag, needed] of NEEDS)
    if (options[flag] && (!options[needed] || options[needed].text === OFF[needed]))
      report(at(flag), `${keyOf(flag)} requires ${keyOf(needed)}`)
  if ((options['kafka-sasl']?.text ?? 'none') !== 'none' && !options['kafka-user'])
    report(at('kafka-sasl'), 'kafkaSasl requires kafkaUser')
  const isExposed = (address: string | undefined): boolean => !!address && !isLocal(address)
  if (!topology.hasSecret && (isExposed(listen?.text) || isExposed(addressOf(topology, host, role))))
    report(at('listen'), `a ${role} that other machines can reach needs a shared secret: set secretFile`)
  if (
    options['control-port'] &&
    !options['control-token-file'] &&
    (topology.hasSecret || isExposed(`${options['control-host']?.text || 'localhost'}:0`))
  )
    report(at('control-port'), 'controlPort requires controlTokenFile')
  if (options['control-datadir'] && topology.control.kind === 'etcd')
    report(at('control-datadir'), 'controlDatadir cannot be combined with control.etcd')
  if (role === 'master' && options['genesis'] && /[/\\]/.test(topology.chain))
    report(
      at('genesis'),
      "genesis has the chain's rules already: set chain to the chain ID instead of a file",
    )
  if (host.name !== undefined && role === 'master' && !options['client'])
    report(host.entry.source, `the master on ${host.name} needs a node: set master.client`)
  if (role === 'dashboard') {
    if (host.name !== undefined && !options['gateway'])
      report(
        host.entry.source,
        `the dashboard on ${host.name} cannot reach the admin port of a gateway: move it to a machine with a gateway, or set gateway.adminHost`,
      )
    const hasToken = options['dashboard-token-file']
    if (
      options['host']?.text &&
      !isLocal(`${options['host'].text}:0`) &&
      !(hasToken && options['https-cert'])
    )
      report(
        at('host'),
        'a dashboard that other machines can reach needs dashboardTokenFile, and tls or httpsCert',
      )
  }
  let flag = ''
  try {
    for (const [name, check] of Object.entries(checksOf(process))) {
      flag = name
      check()
    }
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    const message = error.message.replaceAll(/--([a-z][a-z-]*)/g, (_, one: string) => keyOf(one))
    report(at(flag), message)
  }
}

/** Returns a role's checks of values that are plain text in its table, by the flag at fault. None of them is secret. */
function checksOf({ topology, role, options }: Process): Record<string, () => unknown> {
  const file = Object.fromEntries(Object.entries(options).filter(([, { unset }]) => unset === undefined))
  const valuesOf = <T extends OptionTable>(table: T): OptionValues<T> =>
    resolveOptions(table, { args: [], environment: {}, file }).values
  // `checkSnapshots` has stricter rules for the cluster's own location.
  const shared = optionsIn(topology.document, 'snapshots')['snapshots']
  const checkLocations = (all: readonly string[]) => options['snapshots'] === shared || all.map(locationKind)
  if (role === 'feed') {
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
    [values.consistency === 'session' ? 'consistency' : 'max-memory']: () => checkProcesses(values),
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

function claimsOf(process: Process): Claim[] {
  const { topology, host, role, options } = process
  // Machines with one address share their ports and directories.
  const where = topology.hosts.find(({ address }) => address === host.address)?.name
  const specs = Object.values<OptionTable[string]>(PROCESS_OPTIONS[role])
  const textOf = (flag: string): string | undefined => {
    const spec = specs.find((one) => one.flag === flag)
    return spec && (options[flag]?.text ?? spec.default)
  }
  const claim = (flag: string, what: string, bound?: string): Claim => ({
    what,
    owner: `${role}.${keyOf(flag)} of ${host.name}`,
    source: sourceOf(process, options[flag]),
    isNode: flag === 'client',
    ...(bound !== undefined && { bound }),
  })
  const port = (flag: string, { host: bound = '', port: number = 0 } = {}): Claim[] =>
    number > 0 ? [claim(flag, `port ${number} on ${where}`, bound)] : []
  const client =
    role === 'master' ? URL.parse(options['client']?.text.replace(/^(?!\w+:\/\/)/, 'http://') ?? '') : null
  const isClientHere = client && (isLocal(`${client.hostname}:0`) || client.hostname === host.address)
  return [
    claim('advertise', `the address ${addressOf(topology, host, role)}`),
    ...(textOf('id') ? [claim('id', `the id ${textOf('id')}`)] : []),
    ...['datadir', 'base-datadir', 'control-datadir'].flatMap((flag) =>
      textOf(flag) ? claim(flag, `${textOf(flag)} on ${where}`) : [],
    ),
    ...port('listen', splitAddress(textOf('listen') ?? '')),
    ...HTTP_LISTENERS.flatMap(([flag, hostFlag]) =>
      port(flag, { host: textOf(hostFlag) ?? '', port: Number(textOf(flag) ?? 0) }),
    ),
    ...(role === 'replica' ? snapshotJobsOn(topology, host) : []).flatMap((job) =>
      port('port', job).map((one) => ({
        ...one,
        owner: `the metrics of the ${job.role} job of ${host.name}`,
      })),
    ),
    ...(isClientHere ? port('client', { host: client.hostname, port: Number(client.port) }) : []),
  ]
}

function overlap(a = '', b = ''): boolean {
  const plain = (host: string): string => host.replace('localhost', '127.0.0.1').replaceAll(/[[\]]/g, '')
  return plain(a) === plain(b) || isWildcard(a) || isWildcard(b)
}

function checkSnapshots({ document, feed }: Topology, report: Report): void {
  const { snapshots: url, trim } = optionsIn(document, 'snapshots')
  if (url === undefined) return
  if (!url.unset && (url.text === GOSSIP_LOCATION || !/^(s3:\/\/[^/,]|[^:,]+$)/.test(url.text)))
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

/** Returns the line of an option or, if it is derived, the line of its machine. */
function sourceOf({ host }: Process, option: FileOption | undefined): string {
  return option !== undefined && /:\d+$/.test(option.source) ? option.source : host.entry.source
}
