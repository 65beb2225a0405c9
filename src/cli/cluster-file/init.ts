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
import { DEFAULT_DATADIR, PROCESS_OPTIONS } from '#service/cluster-file/layout.ts'
import { renderSchema, SCHEMA_FILE } from '#service/cluster-file/schema.ts'
import { checkRendered, inline, writeAll, requireAbsent } from '#service/cluster-file/create.ts'

const PRIVATE = 0o600
const PUBLIC = 0o644
const RPC_PORT = 8545
const SPARE_RPC_PORT = 8547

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
    const text = renderClusterFile({ ...values, chain: values.chain ?? (await fetchChain(values.clientUrl)) })
    const file = checkRendered(text, { path, environment: {} })
    if (values.chain !== undefined) readChainId(values.chain) // fails if it names an unusable file
    const hosts = file.machines.flatMap(({ name, address }) => [address.replaceAll(/[[\]]/g, ''), name])
    const { ca, cert, key } = await createCertificates(values.cluster, [...new Set([...hosts, 'localhost'])])
    const secrets = ['secret', 'dashboard-token', ...(file.feed.kind === 'embedded' ? ['trim-secret'] : [])]
    // The path or query of a URL may be an API key.
    const hasCredentials = /^(?!ipc:).*(@|\?|\/\/.*\/.)/.test(values.clientUrl)
    writeAll(dirname(path), [
      ...secrets.map((name) => [name, `${randomBytes(32).toString('hex')}\n`, PRIVATE] as const),
      ['tls/ca.pem', ca, PUBLIC],
      ['tls/cert.pem', cert, PUBLIC],
      ['tls/key.pem', key, PRIVATE],
      [SCHEMA_FILE, renderSchema(), PUBLIC],
      ['drover.yaml', text, hasCredentials ? PRIVATE : PUBLIC],
    ])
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
  },
})

/** Renders the cluster file for the options of `drover init`. */
export function renderClusterFile(values: Omit<Values, 'directory'> & { readonly chain: string }): string {
  const { cluster, chain, clientUrl, kafka, etcd, snapshots } = values
  const listed =
    values.machines.length > 0
      ? values.machines
      : [`${hostname().replace(/\..*/, '').slice(0, 36)}=127.0.0.1`]
  const machines = listed.map((entry, i) => {
    const [name = '', address = name] = entry.split('=')
    const roles = [...(i < 2 ? ['master'] : []), 'replica', 'gateway', ...(i === 0 ? ['dashboard'] : [])]
    return { name, address, roles }
  })
  const first = inline(machines[0]?.name)
  const client = URL.parse(clientUrl)
  const isPortTaken =
    Number(client?.port) === RPC_PORT &&
    (isLocal(client?.host ?? '') || machines.some(({ address }) => address === client?.hostname))
  const commented = (line: string, comment: string): string => `${line.padEnd(33)} # ${comment}`
  const lines = [
    `# yaml-language-server: $schema=./${SCHEMA_FILE}`,
    '# The same file on every machine. The keys of a role are its flags in camelCase.',
    `cluster: ${inline(cluster)}`,
    commented(
      `chain: ${inline(/[./]/.test(chain) ? resolve(chain) : chain)}`,
      'a node on another chain is refused',
    ),
    `datadir: ${inline(resolve(values.dataPath))}`,
    commented('secretFile: secret', 'paths are relative to this file'),
    'tls: { cert: tls/cert.pem, key: tls/key.pem, ca: tls/ca.pem }',
    '',
    commented('machines:', 'drover run finds its own by host name or address'),
    ...machines.map(({ name, ...entry }) => `  ${inline(name)}: ${inline(entry)}`),
    '',
    'feed:',
    ...(kafka.length > 0
      ? [`  kafka: ${inline(kafka)}`]
      : [
          machines.length > 1
            ? commented(
                `  embedded: ${first}`,
                `no new blocks while ${first} is down; use kafka to avoid that`,
              )
            : `  embedded: ${first}`,
          '  trimSecretFile: trim-secret',
        ]),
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
    snapshots === undefined
      ? '# snapshots: { url: s3://BUCKET/PREFIX, every: 24h, keep: 3 }'
      : `snapshots: ${inline({ url: snapshots.includes(':') ? snapshots : resolve(snapshots), every: '24h', keep: '3' })}`,
  ]
  return `${lines.join('\n')}\n`
}

/** Returns the name of the node's chain if it is a public network, and otherwise its chain ID. */
async function fetchChain(url: string): Promise<string> {
  const id = (await fetchChainId(url))?.toString()
  if (id === undefined)
    throw new Fault(
      'options/missing',
      'the node did not report its chain: start it, or name the chain, as in --chain mainnet',
    )

  // Devnets reuse the IDs of public chains, and a master would refuse such a node under the public name.
  const name = PRESET_NAMES.find((one) => String(presetConfig(one)['chainId']) === id)
  return name !== undefined && presetGenesisHash(name) === (await fetchGenesisHash(url)) ? name : id
}
