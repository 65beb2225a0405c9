/**
 * `drover doctor`: reports whether this machine can run its part of a cluster file or, with `--client`, what Drover can
 * do beside a node. It works before anything is started.
 */
import { resolve } from 'node:path'
import type { ClusterContext } from '#service/cluster-file/machine.ts'
import { type Command, defineCommand } from '#cli/command.ts'
import { readExpectedChain } from '#service/runtime/expected-chain.ts'
import { readGenesisBlock } from '#service/runtime/genesis-file.ts'
import { parseCommandLine } from '#service/options/flags.ts'
import { Fault } from '#base/lib/fault.ts'
import { floorOptions } from '#base/io/storage/disk-floor.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { redactUrl } from '#base/lib/url-format.ts'
import { masterOptions } from '#master/options.ts'
import type { Finding } from '#master/profile/findings.ts'
import { defaultFloorBeside, type DiskPlan } from './disk-space.ts'
import { type Examination, examineClient } from './examine.ts'
import { checkNativeModules } from './native-modules.ts'
import { PROOF_TOPIC } from './prove-block.ts'
import { attempt } from './report.ts'
import { renderFindings } from './findings.ts'
import { checkBlockHistory } from './block-history.ts'

const { clientTimeoutMs, chain, genesisPath } = masterOptions
const { required: _, ...clientUrl } = masterOptions.clientUrl
const options = {
  clientUrl: { ...clientUrl, help: 'Check only this node: ipc:PATH, ws:// or http://' },
  clientTimeoutMs,
  chain,
  genesisPath,
  dataPath: {
    flag: 'datadir',
    type: 'text',
    default: '.',
    value: 'dir',
    help: 'With --client, the directory whose free space is checked',
  },
  ...floorOptions,
  json: { flag: 'json', type: 'switch', help: 'Print JSON' },
} as const satisfies OptionTable

type Values = OptionValues<typeof options>

/**
 * The exit code and the last line of the report for each status of a finding. The worst status, which comes
 * first, decides. `client` is the line for a check of only a node, and `cluster` for that of a cluster file.
 */
const CONCLUSIONS = [
  {
    status: 'failed',
    exitCode: 1,
    client: 'Drover cannot work with this node as it is configured.',
    cluster: 'Correct what has failed, and run drover doctor again.',
  },
  {
    status: 'waiting',
    exitCode: 75,
    client: 'The node is not ready yet. A master would wait for it.',
    cluster: 'The node is not ready yet. Its master would wait for it.',
  },
  {
    status: 'limited',
    exitCode: 0,
    client: 'Drover works with this node, with the limits above.',
    cluster: 'Nothing has failed, but review the limits above.',
  },
  {
    status: 'unknown',
    exitCode: 0,
    client: 'Drover works with this node, but some checks could not run.',
    cluster: 'Nothing has failed, but some checks could not run. Repeat them once every machine is up.',
  },
  { status: 'ok', exitCode: 0, client: 'Drover works with this node.', cluster: 'All checks have passed.' },
] as const

/** Replaces the last line of a report without failures if no block could be proven. */
const UNPROVEN = 'Nothing has failed, but only a proven block shows that Drover works with this node.'

const command = defineCommand({
  name: 'doctor',
  description:
    'Checks the cluster file (default: /etc/drover/drover.yaml), this machine, its node, the feed, the control store and each other process, and says what to correct. With --client, it only probes that node and proves a recent block as a master would, and names the flags that help. It also samples the chain, and forecasts disk space and cores. Exits with 1 if a check fails, and with 75 if the node is not ready yet.',
  examples: [
    'drover doctor',
    'drover doctor --client ipc:/tmp/reth.ipc --chain mainnet',
    'drover doctor --client http://127.0.0.1:8545 --json',
  ],
  featured: ['client', 'chain', 'genesis', 'json'],
  options,
  async run({ values, origins, cluster }) {
    const native = checkNativeModules()
    if (cluster !== undefined && origins.clientUrl !== 'flag') return reportCluster(cluster, values, native)

    if (values.clientUrl !== undefined) {
      const { clientUrl: url, dataPath, freeDiskBytesMin: given } = values

      // Without a cluster file, use the same default for --min-free-disk as `drover dev` would.
      const isDevDefault = cluster === undefined && origins.freeDiskBytesMin === 'default'
      const freeDiskBytesMin = isDevDefault ? defaultFloorBeside(url, dataPath, given) : given
      return reportClient(url, { ...values, freeDiskBytesMin }, native)
    }

    throw new Fault(
      'options/missing',
      '--client is required without a cluster file: name the node, or write the file with drover init',
    )
  },
})

/**
 * The `doctor` command. Loading an invalid cluster file throws before `command` runs, so this wrapper catches
 * that error and reports it like any other finding.
 */
export const doctorCommand: Command = {
  ...command,
  run: (args, registry) =>
    command.run(args, registry).catch((error: unknown) => {
      if (!(error instanceof Fault) || error.code !== 'options/config-file') throw error

      const findings = [{ topic: 'file', status: 'failed', text: error.message, code: error.code } as const]
      const json = parseCommandLine(options, args).flags['json'] === 'true'
      print('cluster', { title: 'The cluster file cannot be used', findings, json }, {})
    }),
}

/** Examines only the node at `url`, and prints the report. */
async function reportClient(url: string, values: Values, native: readonly Finding[]): Promise<void> {
  // Plan disk space for one replica's copy of the node's state, unless the cluster starts from a genesis file.
  const copies = values.genesisPath === undefined ? 1 : 0
  const examining = examine(url, values, { disk: { ...values, path: resolve(values.dataPath), copies } })
  const {
    profile,
    findings,
    sizing = null,
  } = await (values.json ? examining.catch(toFailedFinding) : examining)

  const client = redactUrl(url)
  const title = `${profile?.version ?? 'Unnamed node'} at ${client}, block ${profile?.head}`
  print(
    'client',
    { title, findings: [...findings, ...native], json: values.json },
    { client, profile, sizing },
  )
}

/** Checks this machine's part of the cluster file, including its node, and prints the report. */
async function reportCluster(
  cluster: ClusterContext,
  values: Values,
  native: readonly Finding[],
): Promise<void> {
  const { file, machine } = cluster
  const { checkCluster } = await import('./cluster.ts')
  let sizing: Examination['sizing']
  const checkNode = async (url: string): Promise<readonly Finding[]> => {
    const { profile, findings, ...rest } = await examine(url, values, { cluster })
    sizing = rest.sizing
    const text = `${profile.version ?? 'Unnamed node'} at ${redactUrl(url)}, block ${profile.head}`
    return [{ topic: 'node', status: 'ok', text }, ...findings]
  }

  // Skip an IPC socket if the file lists no machines, because the node may run on a different machine.
  const url = machine === undefined && values.clientUrl?.startsWith('ipc:') ? undefined : values.clientUrl
  const findings = await checkCluster(cluster, async () => (url ? attempt('node', () => checkNode(url)) : []))

  const title = `Cluster ${file.cluster}${machine ? `, from ${machine.name}` : ''}`
  print(
    'cluster',
    { title, findings: [...findings, ...native], json: values.json },
    { cluster: file.cluster, machine: machine?.name, sizing: sizing ?? null },
  )

  // The findings name options by their flags, so also list the keys of the cluster file that set those
  // options.
  const { describeKeys } = await import('#service/cluster-file/flag-keys.ts')
  const problems = findings.filter(({ status }) => status !== 'ok')
  const keys = describeKeys(problems.flatMap(({ text, remedy = '' }) => [text, remedy]))
  if (keys !== undefined && !values.json) process.stdout.write(`\n${keys}`)
}

/** Runs all checks of a node, including the slow ones. */
async function examine(
  url: string,
  values: Values,
  { disk, cluster }: { readonly disk?: DiskPlan | undefined; readonly cluster?: ClusterContext | undefined },
): Promise<Examination> {
  const { profile, findings, sizing } = await examineClient({
    ...values,
    clientUrl: url,
    genesis: values.genesisPath === undefined ? undefined : readGenesisBlock(values.genesisPath),
    expected: readExpectedChain(values),
    isThorough: true,
    disk,
    file: cluster?.file,
    fetchTraffic: cluster && (async () => (await import('./cluster.ts')).fetchTraffic(cluster.file)),
  })
  return { profile, findings: [...findings, ...checkBlockHistory(profile, cluster?.file)], sizing }
}

/**
 * Prints the findings with their conclusion, and sets the exit code. `fields` are added to the JSON output.
 */
function print(
  subject: 'client' | 'cluster',
  { title, findings, json }: { title: string; findings: readonly Finding[]; json: boolean },
  fields: object,
): void {
  const worst =
    CONCLUSIONS.find((one) => findings.some(({ status }) => status === one.status)) ?? CONCLUSIONS[4]
  const isUnproven = findings.some(({ topic, status }) => topic === PROOF_TOPIC && status === 'unknown')
  const conclusion = isUnproven && worst.exitCode === 0 ? UNPROVEN : worst[subject]

  process.stdout.write(
    json
      ? `${JSON.stringify({ status: worst.status, findings, ...fields }, null, 2)}\n`
      : `${title}\n\n${renderFindings(findings)}\n\n${conclusion}\n`,
  )
  process.exitCode = worst.exitCode
}

/** Reports a node that cannot be examined at all as a finding, so that a script always gets JSON. */
function toFailedFinding(error: unknown): Omit<Examination, 'profile'> & { profile: null } {
  if (!(error instanceof Fault)) throw error
  const { message: text, code } = error
  return { profile: null, findings: [{ topic: 'connection', status: 'failed', text, code }] }
}
