/** `drover status`: prints the cluster's health, once or as a live view (`--watch`). */
import { fetchMasterPositions, mastersOptions } from '#service/feed/master-positions.ts'
import { inspectMembers, memberOptions } from '#service/gossip/members.ts'
import { describeKeys } from '#service/cluster-file/flag-keys.ts'
import { conditionText } from '#base/telemetry/condition-table.ts'
import { reportText } from './report-text.ts'
import { defineCommand, rejectFlagsWithout } from '#cli/command.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { redactUrl } from '#base/lib/url-format.ts'
import { resolveSecret } from '#service/runtime/credentials/secret.ts'
import { snapshotStatusLines } from '#cli/snapshot/status.ts'
import { statusFromReports } from '#cluster/status/model/view-model.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { repositoryOptions } from '#cluster/snapshot/options.ts'
import { expectedMembers } from '#service/dashboard/cluster.ts'
import { fetchReports, obtainReports } from '#service/dashboard/collect.ts'
import { renderMasters, renderStatus } from './status.ts'
import { fetchChainFacts } from '#service/dashboard/gateway-status.ts'
import { watchCluster, watchOptions } from './watch.ts'
import type { ClusterSettings } from '#cluster/status/follow.ts'
import { feedChain } from '#service/options/roles/feed.ts'
import { feedOptions } from '#service/runtime/feed.ts'

/**
 * The exit code for each health level. `unknown` uses 1, like a command that fails because no member
 * responds.
 */
const EXIT_CODES = { ok: 0, warning: 0, unknown: 1, critical: 3 }

const options = {
  watch: { flag: 'watch', type: 'switch', help: 'Show a live view in the terminal; press q to quit' },
  members: {
    flag: 'members',
    type: 'switch',
    help: 'List every member, what each node serves and, with --join, the settings and trends of gossip',
  },
  json: { flag: 'json', type: 'switch', help: 'Print JSON' },
  ...mastersOptions,
  ...watchOptions,
  feed: {
    flag: 'feed',
    type: 'text',
    address: 'feed',
    value: 'address',
    group: 'Cluster',
    help: 'With --snapshots, the feed whose retention is checked',
  },
  chain: feedChain,
  ...feedOptions,
  ...memberOptions,
  ...repositoryOptions,
} as const satisfies OptionTable

export const statusCommand = defineCommand({
  name: 'status',
  description:
    'Prints what callers get at every gateway, and what is unreachable from where. It asks the members in the cluster file or in --join, and otherwise has --gateway ask them. The exit code is 3 if callers are affected, 1 if that is unknown, and otherwise 0. --master adds the feed position that each master needs to restart. --snapshots and --feed add how long new members can still join.',
  examples: [
    'drover status',
    'drover status --gateway http://127.0.0.1:8545 --master http://127.0.0.1:8640',
    'drover status --watch',
    'drover status --members --join 127.0.0.1:8650',
  ],
  featured: [
    'watch',
    'members',
    'json',
    'master',
    'gateway',
    'feed',
    'join',
    'set',
    'snapshots',
    'secret-file',
  ],
  options,
  async run({ values: given, origins, cluster }) {
    rejectFlagsWithout('--members', given.members, { options: { set: memberOptions.set }, origins })
    if (given.watch && (given.members || given.json))
      throw new Fault('options/invalid', '--watch cannot be combined with --members or --json')

    // Ignore the members of the cluster file if the user names a gateway, which may belong to a different cluster.
    const isFromFile = origins.join === 'cluster file'
    const asksGateway = isFromFile && ['flag', 'environment'].includes(origins.gatewayUrl)
    const join = asksGateway ? [] : given.join
    if (given.set !== undefined && join.length === 0)
      throw new Fault('options/missing', '--set requires --join with the internal address of any member')

    const expected = isFromFile && !asksGateway ? expectedMembers(cluster) : []
    const values = { ...given, join, seeds: join, expected }
    if (values.watch && process.stdout.isTTY && process.env['TERM'] !== 'dumb') return watchCluster(values)

    installPrebuiltWasm() // the handshake needs its hash functions
    return printStatus(values, { isFromFile, hasFile: cluster !== undefined })
  },
})

/**
 * Collects the status once, prints it as text or JSON, and sets the exit code. `isFromFile` is true if the
 * cluster file supplied the members' addresses. `hasFile` is true if there is such a file at all, in which
 * case the output also names its keys for the flags that the advice mentions.
 */
async function printStatus(
  values: OptionValues<typeof options> & ClusterSettings,
  { isFromFile, hasFile }: Record<'isFromFile' | 'hasFile', boolean>,
): Promise<void> {
  const { gatewayUrl, members: showsAll } = values
  const [reports, chain, positions, snapshots, gossip] = await Promise.all([
    obtainReports(values, values).catch(async (error: unknown) => {
      if (faultCode(error) !== 'status/no-dns' || !isFromFile) throw error

      // This machine cannot resolve the members' names, so let the cluster file's gateway collect their
      // reports. It may be on this machine, and has already resolved their addresses.
      const relayed = await fetchReports(gatewayUrl).catch(() => Promise.reject(error))
      process.stderr.write(
        `DNS does not resolve the members' names here, so ${redactUrl(gatewayUrl)} has asked them\n`,
      )
      return relayed
    }),
    fetchChainFacts(gatewayUrl),
    values.masters && fetchMasterPositions(values.masters, resolveSecret(values)),
    values.snapshots.length > 0 ? snapshotStatusLines(values) : undefined,
    values.members && values.join.length > 0 ? inspectMembers(values) : undefined,
  ])

  const { status, report } = statusFromReports(reports, Date.now(), values.expected)

  // Fetch the head's timestamp, unless the gateway did not respond above and would only delay the output again.
  const atHead = report?.head && chain ? await fetchChainFacts(gatewayUrl, report.head.hash) : undefined
  const headTimestamp = atHead?.timestamp
  const nextForks = chain?.nextForks

  process.exitCode = EXIT_CODES[status.verdict.level]

  if (values.json) {
    const json = {
      ...status,
      headTimestamp,
      syncing: report?.syncing,
      masterPositions: positions,
      snapshots,
      gossip,
      nextForks: nextForks?.length ? nextForks : undefined,
    }
    process.stdout.write(`${JSON.stringify(json, null, 2)}\n`)
    return
  }

  const remedies = [
    status.verdict.advice ?? '',
    ...status.members.flatMap(({ conditions }) => conditions.map(conditionText)),
  ]
  const sections = [
    renderStatus({ status, report }, { nextForks: nextForks ?? [], headTimestamp, showsAll }),
    positions && renderMasters(positions),
    snapshots && `${snapshots.join('\n')}\n`,
    gossip && `${reportText(gossip)}\n`,
    hasFile ? describeKeys(remedies) : undefined,
  ]
  process.stdout.write(sections.filter((section) => section !== undefined).join('\n'))
}
