/** `drover plan`: estimates the availability, machines, disk space and cost of N independent clusters. */
import { defineCommand } from '#cli/command.ts'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { formatColumns } from '#options/format.ts'
import { installCommittedWasm } from '#runtime/wasm.ts'
import { openRepository } from '#service/snapshot/locations.ts'
import { printLine, formatSize, formatDuration } from '#service/snapshot/progress.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'
import { openScope } from '#lib/scope.ts'
import { type PlanInputs, planCapacity } from '#snapshot/plan.ts'
import { blobsOfClient } from '#snapshot/repository/prune.ts'
import { blobsOf, bytesOf } from '#store/chunks/manifest.ts'
import { lastTestRestore } from '#service/snapshot/test-restore.ts'
import { commonOptions, openFeed, feedAndScheduleOptions } from '#service/snapshot/task.ts'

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
    help: 'Number of execution clients that fail independently, each with a master and replicas',
  },
  replicas: {
    flag: 'replicas-per-cluster',
    type: 'integer',
    min: 1,
    value: 'n',
    help: 'Number of replicas in each cluster',
  },
  clientBytes: {
    flag: 'client-size',
    type: 'bytes',
    value: 'size',
    help: "Size of an execution client's data directory",
  },
  snapshotBytes: { flag: 'snapshot-size', type: 'bytes', value: 'size', help: 'Size of one snapshot' },
  feedBytes: { flag: 'feed-size', type: 'bytes', value: 'size', help: 'Size of the feed' },
  machineCost: {
    flag: 'machine-cost',
    type: 'integer',
    min: 0,
    value: 'price',
    help: 'Monthly cost of one machine, in any currency',
  },
  terabyteCost: {
    flag: 'terabyte-cost',
    type: 'integer',
    min: 0,
    value: 'price',
    help: 'Monthly cost of one terabyte of disk',
  },
} as const satisfies OptionTable

const options = {
  ...inputOptions,
  gatewayUrl: {
    flag: 'gateway',
    type: 'text',
    address: 'gateway',
    value: 'url',
    help: 'Gateway to query for the number of masters and replicas',
  },
  feed: feedAndScheduleOptions.feed,
  json: { flag: 'json', type: 'switch', help: 'Print JSON' },
  ...commonOptions,
} as const satisfies OptionTable

/** Default inputs. The times are from Ether Cattle's example, and the sizes are roughly mainnet's. */
const ASSUMED: PlanInputs = {
  mtbfMs: 14 * 86_400_000,
  mttrMs: 45 * 60_000,
  clusters: 2,
  replicas: 2,
  clientBytes: 1.2e12,
  snapshotBytes: 115e9,
  feedBytes: 3e9,
  machineCost: 100,
  terabyteCost: 80,
}

export const planCommand = defineCommand({
  name: 'plan',
  description:
    'Computes the availability of N independent clusters as 1 - (MTTR / (MTBF + MTTR))^N. Omitted inputs are measured through --gateway, --snapshots and --feed, or else take typical mainnet values.',
  examples: [
    'drover plan --mtbf 14d --mttr 45m --clusters 2',
    'drover plan --gateway http://127.0.0.1:8545 --snapshots ./snapshots',
  ],
  options,
  async run({ values }) {
    const measured = await measure(values)
    const names = Object.keys(inputOptions) as (keyof PlanInputs)[]
    const inputs = { ...ASSUMED }
    for (const name of names) inputs[name] = values[name] ?? measured[name] ?? ASSUMED[name]
    const sources = Object.fromEntries(
      names.map((name) => [
        name,
        values[name] !== undefined ? 'given' : name in measured ? 'measured' : 'assumed',
      ]),
    )
    if (values.json) return printLine(JSON.stringify({ ...planCapacity(inputs), inputs, sources }, null, 2))
    const shown = { duration: formatDuration, bytes: formatSize, integer: String }
    const inputRows = names.map((name) => [
      `--${inputOptions[name].flag}`,
      shown[inputOptions[name].type](inputs[name]),
      `${sources[name]}`,
    ])
    const plans = Array.from({ length: inputs.clusters + 1 }, (_, i) =>
      planCapacity({ ...inputs, clusters: i + 1 }),
    ).map((plan) => [
      `${plan.clusters}${plan.clusters === inputs.clusters ? ' *' : ''}`,
      `${Math.min(100 * plan.availability, 99.9999999).toFixed(7)} %`,
      ...[
        formatDuration(plan.downMsAYear),
        `${plan.machines}`,
        formatSize(plan.diskBytes),
        plan.cost.toFixed(0),
      ],
    ])
    const table = formatColumns([
      ['clusters', 'availability', 'downtime/year', 'machines', 'disk', 'cost/month'],
      ...plans,
    ])
    printLine(
      [
        ...formatColumns(inputRows),
        '',
        ...table,
        '',
        'These figures exclude failures that clusters share, such as a feed, a region or a release.',
        'Disk and cost exclude a longer --block-history: a year of mainnet takes about 690 GB on each replica that has it.',
      ].join('\n'),
    )
  },
})

async function measure(values: OptionValues<typeof options>): Promise<Partial<PlanInputs>> {
  installCommittedWasm()
  await using scope = openScope('plan')
  const { gatewayUrl, feed } = values
  const status = gatewayUrl === undefined ? undefined : await fetchStatus(gatewayUrl)
  const clusters = status?.masters.length || undefined
  const repository = await openRepository(values, scope.signal)
  const [
    {
      found: [snapshot],
      faults: [fault],
    },
    {
      found: [client],
    },
  ] = [await repository.list('manifests'), await repository.list('clients')]
  if (fault !== undefined) throw fault
  const [snapshotBytes, clientBytes] = [
    snapshot && bytesOf(blobsOf(snapshot)),
    client && bytesOf(blobsOfClient(client)),
  ]
  const testRestore = snapshot && (await lastTestRestore(repository))
  const segments =
    feed === undefined
      ? undefined
      : await (await openFeed({ ...values, feed }, snapshot ?? { chainId: '1' }, scope)).segments()
  return {
    ...(status &&
      clusters && { clusters, replicas: Math.max(1, Math.ceil(status.replicas.length / clusters)) }),
    ...(snapshotBytes && { snapshotBytes }),
    ...(clientBytes && { clientBytes }),
    // Assumes that a client backup restores at the rate of the last test restore. The time to detect a
    // failure is unknown, and so not included.
    ...(testRestore &&
      snapshotBytes && { mttrMs: testRestore.restoreMs * Math.max(1, (clientBytes ?? 0) / snapshotBytes) }),
    ...(segments && { feedBytes: segments.reduce((sum, { bytes }) => sum + bytes, 0) }),
  }
}
