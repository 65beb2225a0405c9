/** `drover status`: prints the cluster's health once, as a live view (`--watch`), or as gossip sees it (`--members`). */
import { fetchMasterPositions, mastersOptions } from '#cli/feed/master-positions.ts'
import { memberQueryOptions, printMembers } from '#cli/gossip/members.ts'
import { defineCommand, rejectFlagsWithout } from '#cli/shared/command.ts'
import { installCommittedWasm } from '#cli/shared/wasm.ts'
import { resolveSecret } from '#cli/shared/secret.ts'
import { snapshotStatusLines } from '#cli/snapshot/status.ts'
import { statusFromGateway } from '#dashboard/model/view-model.ts'
import { Fault } from '#lib/fault.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'
import { repositoryOptions } from '#snapshot/options.ts'
import { fetchNextForks, fetchStatus, fetchTimestamp, renderMasters, renderStatus } from './status.ts'
import { watchCluster, watchOptions } from './watch.ts'

const options = {
  watch: { flag: 'watch', type: 'switch', help: 'Show a live view in the terminal; press q to quit' },
  members: {
    flag: 'members',
    type: 'switch',
    help: 'List the gossip members with their health, head and load. Requires --join',
  },
  json: { flag: 'json', type: 'switch', help: 'Print JSON' },
  ...mastersOptions,
  ...watchOptions,
  ...memberQueryOptions,
  ...repositoryOptions,
} as const satisfies OptionTable

export const statusCommand = defineCommand({
  name: 'status',
  description:
    "Prints a gateway's view of the cluster. --master adds the feed position that each master needs to restart. --snapshots and --feed add how long new members can still join.",
  examples: [
    'drover status --gateway http://127.0.0.1:8545 --master http://127.0.0.1:8640',
    'drover status --watch',
    'drover status --members --join 127.0.0.1:8600',
  ],
  featured: [
    'watch',
    'members',
    'json',
    'master',
    'gateway',
    'dashboard',
    'feed',
    'join',
    'set',
    'snapshots',
    'secret-file',
  ],
  options,
  async run({ values, origins }) {
    const { dashboardUrl, clientUrl, metrics } = watchOptions
    rejectFlagsWithout('--watch', values.watch, { options: { dashboardUrl, clientUrl, metrics }, origins })
    rejectFlagsWithout('--members', values.members, { options: memberQueryOptions, origins })
    if (values.watch && (values.members || values.json))
      throw new Fault('options/invalid', '--watch cannot be combined with --members or --json')
    if (values.watch) return watchCluster(values)
    installCommittedWasm() // the handshake needs its hash functions
    return values.members ? printMembers(values) : printStatus(values)
  },
})

async function printStatus(values: OptionValues<typeof options>): Promise<void> {
  const status = await fetchStatus(values.gatewayUrl)
  const positions = values.masters && (await fetchMasterPositions(values.masters, resolveSecret(values)))
  const snapshots = values.snapshots.length > 0 ? await snapshotStatusLines(values) : undefined
  const [nextForks, headTimestamp] = await Promise.all([
    fetchNextForks(values.gatewayUrl),
    status.head === null ? undefined : fetchTimestamp(values.gatewayUrl, status.head.hash),
  ])
  process.stdout.write(
    values.json
      ? `${JSON.stringify({ ...statusFromGateway(status, Date.now()), headTimestamp, syncing: status.syncing, ...(positions && { masterPositions: positions }), ...(nextForks.length > 0 && { nextForks }), snapshots }, null, 2)}\n`
      : `${renderStatus(status, nextForks, headTimestamp)}${positions === undefined ? '' : `\n${renderMasters(positions)}`}`,
  )
  if (snapshots && !values.json) process.stdout.write(`\n${snapshots.join('\n')}\n`)
}
