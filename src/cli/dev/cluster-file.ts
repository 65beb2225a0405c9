/**
 * Writes and reads the cluster file of `drover dev`. The nth machine runs the nth master, replica and
 * gateway. All machines have the same loopback address, so the file lists each process's ports.
 *
 * The first line has a checksum of the rest, which shows whether the user has edited the file. An edited file
 * is never replaced.
 */
import { hash } from 'node:crypto'
import { existsSync, readFileSync, statSync } from 'node:fs'
import { dirname, resolve } from 'node:path'
import { type ClusterFile, parseClusterFile } from '#service/cluster-file/cluster-file.ts'
import { keyOf, type Keys, type Role, ROLES, SECTIONS, TOP_KEYS } from '#service/cluster-file/layout.ts'
import { checkRendered, inline } from '#service/cluster-file/create.ts'
import { isOneHost } from '#service/cluster-file/topology.ts'
import { reservePort } from '#base/io/node/net/reserve-port.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Scope } from '#base/lib/scope.ts'
import { redactUrl } from '#base/lib/url-format.ts'
import { formatValue } from '#service/options/format.ts'
import { listenOnFreePort } from './free-port.ts'
import { DEV_CHAIN_ID } from './genesis.ts'
import { type DevOptions, roleOptions } from './options.ts'
import { replaceFile } from '#base/io/node/disk/small-file.ts'

/**
 * The environment variable that the file refers to in place of the node's URL, if that URL may contain an API
 * key.
 */
export const NODE_URL_VARIABLE = 'NODE_RPC_URL'
export const CLUSTER_FILE = 'drover.yaml'
export const SECRET_FILE = 'secret'
/** Name of the generated genesis file in the data directory of a cluster that runs its own anvil. */
export const DEV_GENESIS_FILE = 'genesis.json'
const ADDRESS = '127.0.0.1'
/** The start of the file's first line, which the checksum follows. */
const MARK = '# Written by drover dev, checksum'
const HEADER = `# Each start rewrites this file, until you edit it. From then on, drover dev runs it as it is.
# See docs/get-started/attach.md#from-trial-to-deployment.`

/** The keys and values of one section of the file. A key whose value is undefined is left out. */
type Section = Readonly<Record<string, string | number | undefined>>

/** Each process's internal address and HTTP port. */
export type Layout = Record<Role | 'feed' | 'control', { readonly listen: string; port: number }[]>

/** The node that the cluster follows. */
export interface DevNode {
  readonly url: string
  readonly chain: string
  readonly genesisPath: string | undefined
  /** True for a node that can change its state without a block, which a copy of that state would miss. */
  readonly isDev: boolean
}

/**
 * Chooses the ports of all processes, and reserves the internal ones until `scope` closes. The public ports
 * are chosen now too, so that the file has them even if the startup fails.
 */
export async function reserveLayout(values: DevOptions, scope: Scope): Promise<Layout> {
  const { masters, replicas, gateways } = values
  const reserveOne = async () => ({
    listen: `${ADDRESS}:${await reservePort(scope)}`,
    port: await reservePort(scope),
  })
  const reserve = (length: number) => Promise.all(Array.from({ length }, reserveOne))

  const layout = {
    feed: await reserve(1),
    // Give several gateways a standalone control store. If they embedded it, the last gateway that is still
    // running would have no quorum, and could not serve.
    control: await reserve(gateways > 1 ? 1 : 0),
    master: await reserve(masters),
    replica: await reserve(replicas),
    gateway: await reserve(gateways),
    dashboard: await reserve(1),
  }

  if (gateways === 1) await choosePublicPort('gateway', { values, layout })
  await choosePublicPort('dashboard', { values, layout })
  return layout
}

/**
 * Assigns a public port to the only process of a role: the first free one, from the preferred port on, with
 * which `start` succeeds.
 */
export function choosePublicPort(
  role: 'gateway' | 'dashboard',
  { values, layout }: { readonly values: DevOptions; readonly layout: Layout },
  start?: () => Promise<unknown>,
): Promise<void> {
  const isGateway = role === 'gateway'
  const preferred = isGateway ? values.port : values.dashboardPort
  const flag = isGateway ? '--port' : '--dashboard-port'
  const others = isGateway ? layout.dashboard : layout.gateway

  return listenOnFreePort(preferred, flag, async (port) => {
    if (others.some((other) => other.port === port))
      throw new Fault('net/port-in-use', `another role has port ${port}`)
    for (const only of layout[role]) only.port = port
    await start?.()
  })
}

/**
 * Parses the cluster file at `path` if the user has edited it. Returns undefined if it is missing or
 * unchanged.
 *
 * @throws Fault options/exists, options/config-file
 */
export function readEditedFile(path: string): ClusterFile | undefined {
  if (!existsSync(path)) return undefined

  const text = statSync(path).isFile() ? readFileSync(path, 'utf8') : ''
  const body = text.slice(text.indexOf('\n') + 1)
  if (text === withChecksum(body)) return undefined

  // Accept only a file that `drover dev` once wrote, and whose machines still share one host.
  const file = text.includes(MARK) && parseClusterFile(text, { path, environment: process.env })
  if (file && isOneHost(file.hosts)) return file
  throw new Fault(
    'options/exists',
    `${path} does not describe a dev cluster: start it with drover run --config, or choose another --datadir`,
  )
}

/**
 * Checks that a master of an edited file follows the node of `--client` or, without that flag, the anvil of
 * `drover dev`. Returns the node's URL as the file has it.
 *
 * @throws Fault options/invalid if no master follows that node
 */
export function requireNodeIn(
  { path, machines, document }: ClusterFile,
  clientUrl: string | undefined,
): string {
  const masters = machines.flatMap(({ processes }) => processes).filter(({ role }) => role === 'master')
  const normalize = (url: string) => resolve(url.replace(/^(ipc|unix):/, ''))

  for (const { options } of masters) {
    const url = options['client']?.text ?? ''
    const isAnvil =
      document.options['chain']?.text === `${DEV_CHAIN_ID}` &&
      options['genesis']?.text === resolve(dirname(path), DEV_GENESIS_FILE) &&
      url.startsWith(`ws://${ADDRESS}:`)
    const followsNode = clientUrl === undefined ? isAnvil : normalize(url) === normalize(clientUrl)
    if (followsNode) return url
  }

  const node = clientUrl === undefined ? 'the anvil of drover dev' : redactUrl(clientUrl)
  throw new Fault(
    'options/invalid',
    `${path} has been edited, and its masters do not follow ${node}: make --client and master.client match, or start it with drover run --config`,
  )
}

/** Writes the cluster file, and returns it parsed. @throws Fault options/invalid */
export function writeClusterFile(
  path: string,
  values: DevOptions,
  { cluster, node, layout }: { readonly cluster: string; readonly node: DevNode; readonly layout: Layout },
): ClusterFile {
  const machineCount = Math.max(...ROLES.map((role) => layout[role].length))
  const machines = Array.from({ length: machineCount }, (_, i) => renderMachine(layout, i))
  const sections = Object.entries(sectionsOf(values, node, layout)).flatMap(([name, section]) => {
    const lines = renderKeys(section).map((line) => `  ${line}`)
    return lines.length > 0 ? [`${name}:`, ...lines] : []
  })
  const top = renderKeys({
    cluster,
    chain: node.chain,
    datadir: '.',
    secretFile: SECRET_FILE,
    ...givenKeys(values, TOP_KEYS),
  })

  const text = withChecksum(
    [HEADER, ...top, '', 'machines:', ...machines.flat(), '', ...sections, ''].join('\n'),
  )
  const file = checkRendered(text, { path, environment: process.env })

  // Replace the file atomically, because a partly written one would count as edited.
  replaceFile(path, text)
  return file
}

/** Renders the entry of the machine at index `i`, which runs the process at that index of each role. */
function renderMachine(layout: Layout, i: number): string[] {
  const roles = ROLES.filter((role) => i < layout[role].length)
  const entryOf = (role: Role): Section => {
    const id = `${role.charAt(0)}${i + 1}`
    const ports = layout[role][i]
    if (role === 'dashboard') return { ...ports }
    if (role !== 'gateway') return { id, datadir: id, ...ports }
    return { id: layout.gateway.length > 1 ? id : role, ...ports, adminPort: ports?.port }
  }

  return [
    `  dev${i + 1}:`,
    `    address: ${ADDRESS}`,
    `    datadir: dev${i + 1}`,
    `    roles: ${inline(roles)}`,
    ...roles.map((role) => `    ${role}: ${inline(entryOf(role))}`),
  ]
}

/** Returns the sections that follow `machines` in the file, by their names. */
function sectionsOf(
  values: DevOptions,
  { url, genesisPath, isDev }: DevNode,
  layout: Layout,
): Record<string, Section> {
  const given = (role: Role): Section => givenKeys(values, SECTIONS[role], TOP_KEYS)
  const isOnDemand = genesisPath === undefined && (isDev || values.state === 'on-demand')
  const client = url.replace(/(?<=^ipc:).*/, (path) => resolve(path))
  const mayHaveApiKey = redactUrl(url) !== url
  const [feed] = layout.feed

  return {
    feed: { embedded: 'dev1', datadir: 'feed', listen: feed?.listen, metricsPort: feed?.port },
    control: { standalone: layout.control[0]?.listen },
    master: {
      client: mayHaveApiKey ? `\${${NODE_URL_VARIABLE}}` : client,
      genesis: genesisPath,
      ...given('master'),
      // Omit the options that name a source for state sync. Only replicas use them, and a master copies the
      // state from a replica.
      stateSyncEnode: undefined,
      rethDatadir: undefined,
      ...(isOnDemand && { localProving: 'off' }),
    },
    replica: {
      rpcThreads: 1,
      ...given('replica'),
      rethDatadir: values.rethDataPath && resolve(values.rethDataPath),
      ...(isOnDemand && { state: 'on-demand' }),
      // List the masters of a dev node, which a replica ignores in gossip so that it never stores state that
      // may change without a block. Listing them is safe with a genesis, where the replica has all state and
      // needs the masters only for traces beyond its state history.
      ...(isDev &&
        genesisPath !== undefined && {
          genesis: genesisPath,
          masters: layout.master.map(({ listen }) => listen).join(),
        }),
    },
    // Drain quickly, because no external load balancer needs advance notice, and a service manager may send
    // SIGTERM to all processes at once.
    gateway: { drainDelay: '0s', drainTimeout: '500ms', ...given('gateway') },
    dashboard: given('dashboard'),
  }
}

/**
 * Returns the options that the user has set and that are among a section's `keys`. It omits those among
 * `inherited`, the keys that the section inherits from the top level of the file.
 */
function givenKeys(values: DevOptions, keys: Keys, inherited: Keys = {}): Section {
  // Always write the log level and `--min-free-disk`, because their defaults in `drover dev` differ from
  // those of the roles.
  const written = [...values.given, 'logLevel', 'freeDiskBytesMin']

  const section: Record<string, string> = {}
  for (const [name, spec] of Object.entries(roleOptions)) {
    const key = keyOf(spec.flag)
    if (!written.includes(name) || !(key in keys) || key in inherited) continue

    const text = formatValue(spec, values[name as keyof typeof roleOptions])
    if (text !== '') section[key] = spec.type === 'bytes' ? text.replaceAll(/[ ,]/g, '') : text
  }
  return section
}

function renderKeys(section: Section): string[] {
  return Object.entries(section)
    .filter(([, value]) => value !== undefined)
    .map(([key, value]) => `${key}: ${inline(value)}`)
}

function withChecksum(text: string): string {
  return `${MARK} ${hash('sha256', text).slice(0, 16)}.\n${text}`
}
