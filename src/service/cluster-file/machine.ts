/** Finds this machine in a cluster file, and the options that the file gives a command on it. */
import { lookup } from 'node:dns/promises'
import { isIP } from 'node:net'
import { hostname, networkInterfaces } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { readsClusterFile } from '#service/options/flags.ts'
import type { Environment, FileOptions, ParsedOptions } from '#service/options/parse.ts'
import { isLocal } from '#base/io/net/transport.ts'
import { Fault } from '#base/lib/fault.ts'
import type { OptionTable } from '#base/lib/options.ts'
import { type ClusterFile, type Machine, parseClusterFile, readClusterFile } from './cluster-file.ts'
import type { Role } from './layout.ts'
import {
  clusterOptions,
  derived,
  type Member,
  memberOptions,
  membersOn,
  pick,
  type Process,
  repositoryOptions,
  snapshotOptions,
  STOP_ORDER,
  urlOf,
} from './processes.ts'
import { type Host, isOneHost, optionsIn } from './topology.ts'

const LOOKUP_TIMEOUT_MS = 3_000
/** The commands that work on the data directory of this machine's replica. */
const ON_REPLICA = ['drain', 'check', 'state import', 'snapshot restore']

/** The cluster that a command runs in. `machine` is undefined if this machine is not in the file. */
export interface ClusterContext {
  readonly file: ClusterFile
  readonly machine: Machine | undefined
}

/** The parsed options of a command, and its cluster file if it has one. */
export type Invocation<T extends OptionTable> = ParsedOptions<T> & {
  readonly cluster?: ClusterContext | undefined
}

/** The host name and the addresses by which this machine is found in the file. */
export interface Identity {
  readonly hostName: string
  readonly addresses: readonly string[]
  /** Returns the IP addresses of a name, or none if it cannot be resolved. */
  resolve(name: string): Promise<readonly string[]>
}

/** Reads a cluster file unless `text` is given, and finds this machine in it. @throws Fault options/config-file, options/machine */
export async function openCluster(
  {
    path,
    text,
    machine,
  }: { readonly path: string; readonly text?: string | undefined; readonly machine: string | undefined },
  environment: Environment,
): Promise<ClusterContext> {
  const file =
    text === undefined ? readClusterFile(path, environment) : parseClusterFile(text, { path, environment })
  return { file, machine: await findMachine(file, machine) }
}

/**
 * Finds the machine called `name` or, without a name, the only machine with this host's name or one of its
 * addresses. Returns undefined if none or several match. Machines that share a loopback address are merged
 * into the first of them, which then has the processes of all.
 *
 * @throws Fault options/machine if `name` is not in the file
 */
export async function findMachine(
  file: ClusterFile,
  name: string | undefined,
  identity: Identity = ownIdentity(),
): Promise<Machine | undefined> {
  const { machines } = file
  if (name !== undefined) {
    const named = machines.find((machine) => machine.name === name)
    if (named !== undefined) return named
    const advice = machines.length === 0 ? 'omit --machine' : `its machines are ${namesOf(machines)}`
    throw new Fault('options/machine', `${file.path} has no machine "${name}": ${advice}`)
  }

  if (machines[0] !== undefined && isOneHost(machines)) {
    // Snapshot jobs are not in `STOP_ORDER`, so they get rank -1 and stop first.
    const rank = ({ role }: Process): number => STOP_ORDER.indexOf(role as Member)
    const processes = machines.flatMap((machine) => machine.processes).sort((a, b) => rank(a) - rank(b))
    return { ...machines[0], processes }
  }

  const own = identity.hostName.toLowerCase()
  const isOwnName = (one: string): boolean => [own, own.replace(/\..*/, '')].includes(one.toLowerCase())
  const isOwnAddress = (one: string): boolean =>
    isLocal(`${one}:0`) || identity.addresses.includes(one.replaceAll(/[[\]]/g, ''))
  const isDnsName = (address: string): boolean => !address.startsWith('[') && !isIP(address)

  // Match by host name, then by IP address, and only then by DNS lookup. The first test with a match decides.
  const tests: ((machine: Machine) => boolean | Promise<boolean>)[] = [
    (machine) => isOwnName(machine.name) || isOwnName(machine.address),
    ({ address }) => isOwnAddress(address),
    async ({ address }) => isDnsName(address) && (await identity.resolve(address)).some(isOwnAddress),
  ]
  for (const test of tests) {
    const results = await Promise.all(machines.map(async (machine) => test(machine)))
    const found = machines.filter((_, i) => results[i])
    if (found.length > 0) return found.length === 1 ? found[0] : undefined
  }
  return undefined
}

/** Returns the machine of a command that must run on one. @throws Fault options/machine */
export function requireMachine({ file, machine }: ClusterContext): Machine {
  if (machine !== undefined) return machine
  throw new Fault(
    'options/machine',
    file.machines.length === 0
      ? `${file.path} lists no machines: add them, or start each role with drover ROLE --config`
      : `cannot tell which machine of ${file.path} this is, from its host name (${hostname()}) or its addresses: set --machine to one of ${namesOf(file.machines)}`,
  )
}

/**
 * Returns the options that the file gives a command, by flag. The command ignores those that it does not have.
 *
 * @throws Fault options/machine for a role that this machine does not have
 */
export function optionsFor(command: string, cluster: ClusterContext): FileOptions {
  const { file, machine } = cluster
  if (!readsClusterFile(command))
    throw new Fault(
      'options/config-file',
      `drover ${command} does not use a cluster file: omit --config, and unset DROVER_CONFIG`,
    )

  // If the file lists no machines, it describes a single host, which then stands for this one.
  const host = file.machines.length === 0 ? file.hosts[0] : machine
  const role = STOP_ORDER.find((one) => one === command.replace(' serve', ''))
  if (role !== undefined)
    return memberOptions(file, requireRole(file, host ?? requireMachine(cluster), role), role)
  if (command === 'snapshot create') return snapshotOptions(file, host, 'snapshot')
  if (command === 'snapshot retain') return snapshotOptions(file, host, 'retain')

  const options = operatorOptions(command, file, host)
  if (command === 'run') return options
  if (command !== 'status') return pick(options, /^(?!log-)/)

  // Leave out whatever may need credentials, because `drover status` must work in a shell that lacks those of the
  // services. The feed stays if all variables for Kafka are set.
  const canReadFeed = Object.values(pick(options, /^kafka-/)).every(({ unset }) => unset === undefined)
  return pick(
    options,
    canReadFeed ? /^(?!log-|snapshots|s3-|client)/ : /^(?!log-|snapshots|s3-|client|feed|kafka-)/,
  )
}

/**
 * Returns the options of a command that runs no role, such as `drover status`. They say how to reach the
 * cluster and its snapshots. Some come from this machine's roles, such as the master's node or the replica's
 * data directory.
 */
function operatorOptions(command: string, file: ClusterFile, host: Host | undefined): FileOptions {
  const local = (role: Role, flags: RegExp): FileOptions =>
    host?.roles.includes(role) ? pick(memberOptions(file, host, role), flags) : {}

  const options = {
    ...clusterOptions(file),
    ...repositoryOptions(file),
    ...pick(file.document.options, /^chain$/),
    ...pick(optionsIn(file.document, 'gateway'), /^group$/),
    ...local('gateway', /^group$/),
    ...local('master', /^(client(-.*)?|genesis)$/),
  }

  if (command === 'doctor') Object.assign(options, local('master', /^min-free-disk$/))
  if (ON_REPLICA.includes(command))
    Object.assign(options, local('replica', /^(datadir|base-datadir|trie|min-free-disk|map-size)$/))
  if (command === 'snapshot prune')
    Object.assign(options, pick(snapshotOptions(file, undefined, 'snapshot'), /^keep$/))
  return { ...options, ...endpointsFor(command, file, host) }
}

/**
 * Returns the URL of a gateway and, for `drover maintain`, of a master. It prefers the process on `from`, the
 * machine on which the command runs, and then one whose port other machines can reach.
 */
function endpointsFor(command: string, file: ClusterFile, from: Host | undefined): FileOptions {
  const candidatesOf = (role: Role) =>
    file.hosts
      .filter(({ roles }) => roles.includes(role))
      .map((host) => ({ isOwn: host.name === from?.name, ...urlOf(file, { host, role, from }) }))
  const bestUrlOf = (role: Role): string | undefined => {
    const candidates = candidatesOf(role)
    const best =
      candidates.find((one) => one.isOwn) ?? candidates.find((one) => one.isReachable) ?? candidates[0]
    return best?.url
  }

  // `drover feed upgrade` must see the release of every gateway.
  const reachable = candidatesOf('gateway').filter(({ isOwn, isReachable }) => isOwn || isReachable)
  if (command === 'feed upgrade' && reachable.length > 0)
    return derived(file, { gateway: reachable.map(({ url }) => url).join() })

  const master = command === 'maintain' ? bestUrlOf('master') : undefined
  return derived(file, { gateway: bestUrlOf('gateway'), master })
}

/** Returns `host` if it runs the role. @throws Fault options/machine */
function requireRole(file: ClusterFile, host: Host, role: Member): Host {
  if (membersOn(file, host).includes(role)) return host

  const keys: Partial<Record<Member, string>> = { feed: 'feed.embedded', control: 'control.standalone' }
  const advice = role in keys ? `see ${keys[role]}` : 'add it to its roles'
  throw new Fault(
    'options/machine',
    `${host.entry.source}: ${host.name ?? 'the cluster'} runs no ${role}; ${advice}`,
  )
}

function namesOf(machines: readonly Machine[]): string {
  return machines.map(({ name }) => name).join(', ')
}

function ownIdentity(): Identity {
  return {
    hostName: hostname(),
    get addresses() {
      return Object.values(networkInterfaces()).flatMap((all = []) => all.map(({ address }) => address))
    },
    resolve: resolveHost,
  }
}

/** Returns the IP addresses of a host, or none if it cannot be resolved in time. */
export async function resolveHost(name: string): Promise<string[]> {
  const timeout = sleep(LOOKUP_TIMEOUT_MS, [], { ref: false })
  const found = await Promise.race([lookup(name, { all: true }), timeout]).catch(() => []) // an unknown name
  return found.map(({ address }) => address)
}
