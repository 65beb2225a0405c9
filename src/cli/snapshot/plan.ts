/**
 * `drover plan`: estimates the availability of N independent clusters. A cluster is one node with its master and
 * replicas.
 */
import { defineCommand } from '#cli/command.ts'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { formatColumns } from '#service/options/format.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { openRepository } from '#service/snapshot/locations.ts'
import { printLine, formatDuration } from '#service/snapshot/progress.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { openScope } from '#base/lib/scope.ts'
import { lastTestRestore } from '#service/snapshot/test-restore.ts'
import { repositoryOptions } from '#cluster/snapshot/options.ts'
import { secretOptions } from '#service/runtime/credentials/secret.ts'
import { tlsOptions } from '#service/runtime/credentials/tls.ts'

const YEAR_MS = 365.25 * 86_400_000

const inputOptions = {
  mtbfMs: {
    flag: 'mtbf',
    type: 'duration',
    min: 1,
    value: 'duration',
    help: 'Mean time between failures of one cluster',
  },
  mttrMs: {
    flag: 'mttr',
    type: 'duration',
    min: 1,
    value: 'duration',
    help: 'Mean time to repair one cluster',
  },
  clusters: {
    flag: 'clusters',
    type: 'integer',
    min: 1,
    max: 16,
    value: 'n',
    help: 'Number of nodes that fail independently, each with a master and replicas',
  },
} as const satisfies OptionTable

const options = {
  ...inputOptions,
  gatewayUrl: {
    flag: 'gateway',
    type: 'text',
    address: 'gateway',
    secret: 'url',
    value: 'url',
    help: 'Gateway to query for the number of masters',
  },
  json: { flag: 'json', type: 'switch', help: 'Print JSON' },
  ...repositoryOptions,
  ...secretOptions,
  ...tlsOptions,
} as const satisfies OptionTable

type PlanInputs = Record<keyof typeof inputOptions, number>
const INPUT_NAMES = Object.keys(inputOptions) as (keyof PlanInputs)[]

/** Default inputs, from an example by Ether Cattle, the project from which Drover's design comes. */
const ASSUMED: PlanInputs = {
  mtbfMs: 14 * 86_400_000,
  mttrMs: 45 * 60_000,
  clusters: 2,
}

export const planCommand = defineCommand({
  name: 'plan',
  description:
    'Computes the availability of N independent clusters as 1 - (MTTR / (MTBF + MTTR))^N. Omitted inputs are measured through --gateway and --snapshots, or else take typical values.',
  examples: [
    'drover plan --mtbf 14d --mttr 45m --clusters 2',
    'drover plan --gateway http://127.0.0.1:8545 --snapshots ./snapshots',
  ],
  options,
  async run({ values }) {
    const { inputs, sources } = chooseInputs(values, await measure(values))

    if (values.json) printLine(JSON.stringify({ ...estimateAvailability(inputs), inputs, sources }, null, 2))
    else printLine(renderPlan(inputs, sources))
  },
})

/** Takes each input from its option, or else from a measurement, or else assumes it. Also returns which it did. */
function chooseInputs(values: OptionValues<typeof inputOptions>, measured: Partial<PlanInputs>) {
  const inputs = { ...ASSUMED }
  const sources: Record<string, string> = {}
  for (const name of INPUT_NAMES) {
    inputs[name] = values[name] ?? measured[name] ?? ASSUMED[name]

    if (values[name] !== undefined) sources[name] = 'given'
    else sources[name] = name in measured ? 'measured' : 'assumed'
  }
  return { inputs, sources }
}

/** Renders the inputs, and the availability of each number of clusters up to one more than planned. */
function renderPlan(inputs: PlanInputs, sources: Readonly<Record<string, string>>): string {
  const formatters = { duration: formatDuration, integer: String }
  const inputRows = INPUT_NAMES.map((name) => [
    `--${inputOptions[name].flag}`,
    formatters[inputOptions[name].type](inputs[name]),
    `${sources[name]}`,
  ])

  const planRows = Array.from({ length: inputs.clusters + 1 }, (_, i) => {
    const plan = estimateAvailability({ ...inputs, clusters: i + 1 })
    return [
      `${plan.clusters}${plan.clusters === inputs.clusters ? ' *' : ''}`,
      `${Math.min(100 * plan.availability, 99.9999999).toFixed(7)} %`, // never rounded up to 100 %
      formatDuration(plan.downMsAYear),
    ]
  })

  return [
    ...formatColumns(inputRows),
    '',
    ...formatColumns([['clusters', 'availability', 'downtime/year'], ...planRows]),
    '',
    '* is the number of clusters above.',
    'These figures exclude failures that clusters share, such as a feed, a region or a release.',
  ].join('\n')
}

/** Computes the availability (0 to 1) and the downtime per year of clusters that fail independently. */
export function estimateAvailability({ mtbfMs, mttrMs, clusters }: PlanInputs) {
  // Ether Cattle's formula, a = 1 − (1 − mtbf / (mttr + mtbf))^N. Computing the complement preserves
  // precision.
  const down = (mttrMs / (mttrMs + mtbfMs)) ** clusters
  return { clusters, availability: 1 - down, downMsAYear: down * YEAR_MS }
}

/**
 * Measures the inputs that it can. The number of clusters is the number of masters that a gateway reports.
 * The mean time to repair is how long `drover snapshot retain` last took to restore a snapshot as a test.
 */
async function measure(values: OptionValues<typeof options>): Promise<Partial<PlanInputs>> {
  installPrebuiltWasm()
  const measured: Partial<PlanInputs> = {}

  const { gatewayUrl } = values
  const status = gatewayUrl === undefined ? undefined : await fetchStatus(gatewayUrl)
  if (status?.masters.length) measured.clusters = status.masters.length
  if (values.snapshots.length === 0) return measured

  await using scope = openScope('plan')
  const repository = await openRepository(values, scope.signal)
  const { faults } = await repository.list()
  if (faults[0] !== undefined) throw faults[0]

  // The time to repair excludes the time to detect a failure, which is unknown.
  const testRestore = await lastTestRestore(repository)
  if (testRestore) measured.mttrMs = testRestore.restoreMs
  return measured
}
