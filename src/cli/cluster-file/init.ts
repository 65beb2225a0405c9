/** `drover init`: writes a cluster file with its schema, secrets and certificates. It never replaces a file. */
import { randomBytes } from 'node:crypto'
import { hostname } from 'node:os'
import { dirname, resolve } from 'node:path'
import { fetchChainId, fetchGenesisHash } from '#cli/doctor/require-client.ts'
import { DEFAULT_CLUSTER_FILE, defineCommand } from '#cli/command.ts'
import { wrap } from '#cli/help.ts'
import { PRESET_NAMES, presetConfig, presetGenesisHash } from '#ethereum/chain/fork/presets.ts'
import { readChainId } from '#service/runtime/expected-chain.ts'
import { isLocal } from '#base/io/net/transport.ts'
import { Fault } from '#base/lib/fault.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { masterOptions } from '#master/options.ts'
import { createCertificates } from '#service/cluster-file/certificates.ts'
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import { DEFAULT_DATADIR, PROCESS_OPTIONS } from '#service/cluster-file/layout.ts'
import { renderSchema, SCHEMA_FILE } from '#service/cluster-file/schema.ts'
import { checkRendered, inline, writeAll, requireAbsent } from '#service/cluster-file/create.ts'

/** The mode of a file that only its owner may read. */
const PRIVATE = 0o600
/** The mode of a file that every user may read. */
const PUBLIC = 0o644
const RPC_PORT = 8545
/** The gateway's port if the node already listens on `RPC_PORT`. */
const SPARE_RPC_PORT = 8547
/** The number of machines, from the first one on, that run a master. */
const MASTER_MACHINES = 2
/** The length to which this machine's host name is cut when it becomes its name in the cluster file. */
const MACHINE_NAME_LENGTH_MAX = 36

const options = {
  clientUrl: {
    ...masterOptions.clientUrl,
    help: "Node on each master's machine: ipc:PATH, ws:// or http://",
  },
  machines: {
    flag: 'machines',
    type: 'list',
    default: '',
    value: 'name=address,...',
    help: 'The machines. A name alone is also its address (default: only this machine)',
  },
  kafka: {
    flag: 'kafka',
    type: 'list',
    default: '',
    value: 'host:port,...',
    help: 'Kafka brokers (default: an embedded feed on the first machine)',
  },
  etcd: {
    flag: 'etcd',
    type: 'list',
    default: '',
    value: 'url,...',
    help: 'Client URLs of etcd (default: the built-in control store)',
  },
  snapshots: {
    flag: 'snapshots',
    type: 'text',
    value: 'location',
    help: 'Take snapshots and trim the feed: s3://BUCKET/PREFIX, or a directory that all machines share',
  },
  chain: {
    ...masterOptions.chain,
    help: "A public network, a chain ID or a genesis file (default: the node's chain)",
  },
  cluster: { flag: 'cluster', type: 'text', default: 'main', value: 'name', help: 'Name of the cluster' },
  dataPath: {
    flag: 'datadir',
    type: 'text',
    default: DEFAULT_DATADIR,
    value: 'dir',
    help: 'Data directory on each machine',
  },
  directory: {
    flag: 'dir',
    type: 'text',
    default: dirname(DEFAULT_CLUSTER_FILE),
    value: 'dir',
    help: 'Directory to write the files to',
  },
} as const satisfies OptionTable

type Values = OptionValues<typeof options>

export const initCommand = defineCommand({
  name: 'init',
  description:
    'Every machine gets a replica and a gateway, and the first two a master. Review the file, copy the directory to each machine, and start drover run there (docs/reference/cluster-file.md).',
  examples: [
    'drover init --client /var/lib/geth/geth.ipc',
    'drover init --client /var/lib/geth/geth.ipc --chain mainnet \\\n    --machines node1=10.0.0.1,node2=10.0.0.2,node3=10.0.0.3 \\\n    --kafka k1:9092,k2:9092,k3:9092 --etcd e1:2379,e2:2379,e3:2379',
  ],
  options,
  async run({ values }) {
    const path = resolve(values.directory, 'drover.yaml')
    requireAbsent(path)

    const chain = values.chain ?? (await fetchChain(values.clientUrl))
    const text = renderClusterFile({ ...values, chain })
    const file = checkRendered(text, { path, environment: {} })
    if (values.chain !== undefined) readChainId(values.chain) // fails if it names an unusable file

    // Create one certificate for all machines. It lists IPv6 addresses without their brackets.
    const hosts = file.machines.flatMap(({ name, address }) => [address.replaceAll(/[[\]]/g, ''), name])
    const { ca, cert, key } = await createCertificates(values.cluster, [...new Set([...hosts, 'localhost'])])

    const secrets = ['secret', 'dashboard-token']
    if (file.feed.kind === 'embedded') secrets.push('trim-secret')

    // Keep the cluster file private if the node's URL has a user, a path or a query, which may contain an API key.
    const hasCredentials = /^(?!ipc:).*(@|\?|\/\/.*\/.)/.test(values.clientUrl)
    writeAll(dirname(path), [
      ...secrets.map((name) => [name, `${randomBytes(32).toString('hex')}\n`, PRIVATE] as const),
      ['tls/ca.pem', ca, PUBLIC],
      ['tls/cert.pem', cert, PUBLIC],
      ['tls/key.pem', key, PRIVATE],
      [SCHEMA_FILE, renderSchema(), PUBLIC],
      ['drover.yaml', text, hasCredentials ? PRIVATE : PUBLIC],
    ])

    printNextSteps(path, file)
  },
})

/** Prints where the cluster file was written, its warnings, and how to start the cluster. */
function printNextSteps(path: string, file: ClusterFile): void {
  const command = `drover run${path === DEFAULT_CLUSTER_FILE ? '' : ` --config ${path}`}`
  const next =
    file.machines.length === 1
      ? 'Review the file, and start the cluster as a user who can read these files:'
      : `Review the file, and copy ${dirname(path)} to every machine. Then run this on each, as a user who can read these files:`

  const paragraphs = [
    `Wrote ${path}, with its schema, secrets and certificates.`,
    ...file.warnings,
    'In production, use the systemd units, under which only the master can reach the node (docs/get-started/install.md#systemd).',
    next,
  ]
  process.stdout.write(`${paragraphs.map((one) => wrap(one)).join('\n\n')}\n\n  ${command}\n`)
}

/** Renders the cluster file for the options of `drover init`. */
export function renderClusterFile(values: Omit<Values, 'directory'> & { readonly chain: string }): string {
  const { cluster, chain, clientUrl, kafka, etcd, snapshots } = values
  const machines = planMachines(values.machines)
  const isChainFile = /[./]/.test(chain)

  // Move the gateway to another port if the node listens on the usual one, on a machine of the cluster.
  const client = URL.parse(clientUrl)
  const isPortTaken =
    Number(client?.port) === RPC_PORT &&
    (isLocal(client?.host ?? '') || machines.some(({ address }) => address === client?.hostname))

  const lines = [
    `# yaml-language-server: $schema=./${SCHEMA_FILE}`,
    '# The same file on every machine. The keys of a role are its flags in camelCase.',
    `cluster: ${inline(cluster)}`,
    commented(`chain: ${inline(isChainFile ? resolve(chain) : chain)}`, 'a node on another chain is refused'),
    `datadir: ${inline(resolve(values.dataPath))}`,
    commented('secretFile: secret', 'paths are relative to this file'),
    'tls: { cert: tls/cert.pem, key: tls/key.pem, ca: tls/ca.pem }',
    '',
    commented('machines:', 'drover run finds its own by host name or address'),
    ...machines.map(({ name, ...entry }) => `  ${inline(name)}: ${inline(entry)}`),
    '',
    'feed:',
    ...renderFeedKeys(kafka, machines),
    ...(etcd.length > 0 ? ['control:', `  etcd: ${inline(etcd)}`] : []),
    '',
    'master:',
    `  client: ${inline(clientUrl.replace(/^ipc:(.*)/, (_, path: string) => resolve(path)))}`,
    'replica:',
    commented(
      `  stateHistory: ${PROCESS_OPTIONS.replica.horizon.default}`,
      'blocks and size, whichever comes first; or 30d, or all',
    ),
    'gateway:',
    isPortTaken
      ? commented(`  port: ${SPARE_RPC_PORT}`, `the node uses ${RPC_PORT}`)
      : commented(`  port: ${RPC_PORT}`, 'open to every caller that can reach it'),
    'dashboard:',
    '  dashboardTokenFile: dashboard-token',
    '',
    renderSnapshots(snapshots),
  ]
  return `${lines.join('\n')}\n`
}

/**
 * Assigns roles to the entries of `--machines`, or to this machine alone if there are none. Every machine
 * gets a replica and a gateway, the first two also a master, and the first also the dashboard.
 */
function planMachines(entries: readonly string[]) {
  const ownName = hostname().replace(/\..*/, '').slice(0, MACHINE_NAME_LENGTH_MAX)
  const listed = entries.length > 0 ? entries : [`${ownName}=127.0.0.1`]

  return listed.map((entry, i) => {
    const [name = '', address = name] = entry.split('=')
    const roles = i < MASTER_MACHINES ? ['master', 'replica', 'gateway'] : ['replica', 'gateway']
    if (i === 0) roles.push('dashboard')
    return { name, address, roles }
  })
}

/** Renders the keys of the `feed` section: the Kafka brokers, or else a feed host on the first machine. */
function renderFeedKeys(kafka: readonly string[], machines: readonly { readonly name: string }[]): string[] {
  if (kafka.length > 0) return [`  kafka: ${inline(kafka)}`]

  const first = inline(machines[0]?.name)
  const embedded = `  embedded: ${first}`
  const warning = `no new blocks while ${first} is down; use kafka to avoid that`
  return [machines.length > 1 ? commented(embedded, warning) : embedded, '  trimSecretFile: trim-secret']
}

/** Renders the `snapshots` section, or an example of it in a comment if no location is given. */
function renderSnapshots(location: string | undefined): string {
  if (location === undefined) return '# snapshots: { url: s3://BUCKET/PREFIX, every: 24h, keep: 3 }'

  const url = location.includes(':') ? location : resolve(location)
  return `snapshots: ${inline({ url, every: '24h', keep: '3' })}`
}

/** Appends a YAML comment to a line, aligned with the comments of the other lines. */
function commented(line: string, comment: string): string {
  return `${line.padEnd(33)} # ${comment}`
}

/** Returns the name of the node's chain if it is a public network, and otherwise its chain ID. */
async function fetchChain(url: string): Promise<string> {
  const id = (await fetchChainId(url))?.toString()
  if (id === undefined)
    throw new Fault(
      'options/missing',
      'the node did not report its chain: start it, or name the chain, as in --chain mainnet',
    )

  // Use the public name only if the genesis hash matches too. Devnets reuse the IDs of public chains, and a
  // master would refuse such a node under the public name.
  const name = PRESET_NAMES.find((one) => String(presetConfig(one)['chainId']) === id)
  return name !== undefined && presetGenesisHash(name) === (await fetchGenesisHash(url)) ? name : id
}
