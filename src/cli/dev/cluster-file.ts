/**
 * The cluster file of `drover dev`. The nth machine runs the nth master, replica and gateway. All have the same
 * loopback address, so each port is written out.
 *
 * The first line has a checksum of the rest, and only a file that matches it is ever replaced.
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

/** Stands in the file for a URL that may contain an API key. */
export const NODE_URL_VARIABLE = 'NODE_RPC_URL'
export const CLUSTER_FILE = 'drover.yaml'
export const SECRET_FILE = 'secret'
/** Name of the generated genesis file in the data directory of a cluster that runs its own anvil. */
export const DEV_GENESIS_FILE = 'genesis.json'
const ADDRESS = '127.0.0.1'
const MARK = '# Written by drover dev, checksum'
const HEADER = `# Each start rewrites this file, until you edit it. From then on, drover dev runs it as it is.
# See docs/get-started/attach.md#from-trial-to-deployment.`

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
 * Reserves the internal ports until `scope` closes. It also chooses the public ones, so that the file has them even if
 * the startup fails.
 */
export async function reserveLayout(values: DevOptions, scope: Scope): Promise<Layout> {
  const { masters, replicas, gateways } = values
  const one = async () => ({
    listen: `${ADDRESS}:${await reservePort(scope)}`,
    port: await reservePort(scope),
  })
  const reserve = (length: number) => Promise.all(Array.from({ length }, one))
  const layout = {
    feed: await reserve(1),
    // A store inside the gateways would not let the last one of them serve alone.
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

/** Gives the only process of a role the first free port, from the preferred one on, with which `start` succeeds. */
export function choosePublicPort(
  role: 'gateway' | 'dashboard',
  { values, layout }: { readonly values: DevOptions; readonly layout: Layout },
  start?: () => Promise<unknown>,
): Promise<void> {
  const [preferred, flag, others] =
    role === 'gateway'
      ? [values.port, '--port', layout.dashboard]
      : [values.dashboardPort, '--dashboard-port', layout.gateway]
  return listenOnFreePort(preferred, flag, async (port) => {
    if (others.some((other) => other.port === port))
      throw new Fault('net/port-in-use', `another role has port ${port}`)
    for (const only of layout[role]) only.port = port
    await start?.()
  })
}

/** Returns the file at `path` if the user has edited it. @throws Fault options/exists, options/config-file */
export function readEditedFile(path: string): ClusterFile | undefined {
  if (!existsSync(path)) return undefined
  const text = statSync(path).isFile() ? readFileSync(path, 'utf8') : ''
  if (text === withChecksum(text.slice(text.indexOf('\n') + 1))) return undefined
  const file = text.includes(MARK) && parseClusterFile(text, { path, environment: process.env })
  if (file && isOneHost(file.hosts)) return file
  throw new Fault(
    'options/exists',
    `${path} does not describe a dev cluster: start it with drover run --config, or choose another --datadir`,
  )
}

/**
 * Returns the URL at which a master of an edited file expects the node of `--client` or, without that flag, anvil.
 *
 * @throws Fault options/invalid if none follows that node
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
    if (clientUrl === undefined ? isAnvil : normalize(url) === normalize(clientUrl)) return url
  }
  throw new Fault(
    'options/invalid',
    `${path} has been edited, and its masters do not follow ${clientUrl === undefined ? 'the anvil of drover dev' : redactUrl(clientUrl)}: make --client and master.client match, or start it with drover run --config`,
  )
}

/** Writes the file, and returns it as every command reads it. @throws Fault options/invalid */
export function writeClusterFile(
  path: string,
  values: DevOptions,
  { cluster, node, layout }: { readonly cluster: string; readonly node: DevNode; readonly layout: Layout },
): ClusterFile {
  const machines = Array.from({ length: Math.max(...ROLES.map((role) => layout[role].length)) }, (_, i) =>
    renderMachine(layout, i),
  )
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
  // A partial file would count as edited.
  replaceFile(path, text)
  return file
}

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

function sectionsOf(
  values: DevOptions,
  { url, genesisPath, isDev }: DevNode,
  layout: Layout,
): Record<string, Section> {
  const given = (role: Role): Section => givenKeys(values, SECTIONS[role], TOP_KEYS)
  const isOnDemand = genesisPath === undefined && (isDev || values.state === 'on-demand')
  const client = url.replace(/(?<=^ipc:).*/, (path) => resolve(path))
  const [feed] = layout.feed
  return {
    feed: { embedded: 'dev1', datadir: 'feed', listen: feed?.listen, metricsPort: feed?.port },
    control: { standalone: layout.control[0]?.listen },
    master: {
      client: redactUrl(url) === url ? client : `\${${NODE_URL_VARIABLE}}`,
      genesis: genesisPath,
      ...given('master'),
      stateSyncEnode: undefined, // it copies the state from a replica
      rethDatadir: undefined,
      ...(isOnDemand && { localProving: 'off' }),
    },
    replica: {
      rpcThreads: 1,
      ...given('replica'),
      rethDatadir: values.rethDataPath && resolve(values.rethDataPath),
      ...(isOnDemand && { state: 'on-demand' }),
      // Discovery skips the masters of a dev node. With a genesis, they only serve traces beyond the state history.
      ...(isDev &&
        genesisPath !== undefined && {
          genesis: genesisPath,
          masters: layout.master.map(({ listen }) => listen).join(),
        }),
    },
    // No load balancer needs notice, and a service manager may send SIGTERM to all processes at once.
    gateway: { drainDelay: '0s', drainTimeout: '500ms', ...given('gateway') },
    dashboard: given('dashboard'),
  }
}

/** Returns the given options that a section has among its `keys`, unless it inherits them. */
function givenKeys(values: DevOptions, keys: Keys, inherited: Keys = {}): Section {
  const entries = Object.entries(roleOptions).flatMap(([name, spec]) => {
    const key = keyOf(spec.flag)
    // These two have other defaults than in the roles.
    const isSet = [...values.given, 'logLevel', 'freeDiskBytesMin'].includes(name)
    if (!isSet || !(key in keys) || key in inherited) return []
    const text = formatValue(spec, values[name as keyof typeof roleOptions])
    return text === '' ? [] : [[key, spec.type === 'bytes' ? text.replaceAll(/[ ,]/g, '') : text]]
  })
  return Object.fromEntries(entries)
}

function renderKeys(section: Section): string[] {
  return Object.entries(section).flatMap(([key, value]) =>
    value === undefined ? [] : `${key}: ${inline(value)}`,
  )
}

function withChecksum(text: string): string {
  return `${MARK} ${hash('sha256', text).slice(0, 16)}.\n${text}`
}
