/**
 * `drover feed upgrade`: switches a feed to the newest record schema of this release. A process exits on
 * records that it cannot read, so the command fails while any gateway reports a replica or master without
 * support for that schema.
 */
import { installCommittedWasm } from '#runtime/wasm.ts'
import { resolveChainId, feedOpener, feedOptions } from '#runtime/feed.ts'
import { assert } from '#lib/assert.ts'
import { Fault } from '#lib/fault.ts'
import type { OptionTable } from '#lib/options.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import type { FeedRecord } from '#feed/records/records.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { decodeRecord, encodeRecord } from '#feed/codec/record.ts'
import { RECORD_VERSIONS_WRITTEN } from '#net/versions.ts'
import { defineCommand } from '#cli/command.ts'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { oneFeedOptions } from '#options/roles/feed.ts'

const options = {
  ...oneFeedOptions,
  gateways: {
    flag: 'gateway',
    type: 'list',
    address: 'gateway',
    value: 'url,...',
    help: 'Gateways to query for the versions of replicas and masters',
  },
  override: {
    flag: 'force',
    type: 'switch',
    help: 'Skip the version check. A process that cannot read the new schema exits until it is upgraded',
  },
} as const satisfies OptionTable

export const feedUpgradeCommand = defineCommand({
  name: 'feed upgrade',
  description:
    'Run this after upgrading the whole cluster. Fails if a gateway knows of a replica or master that cannot read the new schema.',
  examples: ['drover feed upgrade --feed 127.0.0.1:8650 --gateway http://127.0.0.1:8545'],
  options: { ...options, ...feedOptions },
  async run({ values }) {
    installCommittedWasm() // the handshake needs its hash functions
    const schema = RECORD_VERSIONS_WRITTEN.to
    const log = await feedOpener(values.feed, values, { chainId: resolveChainId(values), mayCreate: false })()
    try {
      const { cluster, schema: before } = await readClusterAndSchema(log)
      if (before >= schema) {
        process.stdout.write(`the feed already uses schema ${before}\n`)
        return
      }
      const statuses = values.override ? [] : await Promise.all((values.gateways ?? []).map(fetchStatus))
      const blocker = values.override ? undefined : findUpgradeBlocker(schema, cluster, statuses)
      if (blocker !== undefined) throw new Fault('feed/upgrade', blocker, { schema })
      const origin = { producer: 'operator', epoch: 0, incarnation: 0n, sequence: 0 }
      const [position] = await log.append([
        encodeRecord({ schema, cluster, ...origin, body: { kind: 'schemaRaise' } }),
      ])
      process.stdout.write(`upgraded the feed from schema ${before} to ${schema} at position ${position}\n`)
    } finally {
      await log.close()
    }
  },
})

/**
 * Reads the feed's cluster ID and current schema.
 *
 * The cluster comes from the first record, because the second may belong to a cluster that lost the race to
 * create the feed. The schema comes from the last record. Just after an upgrade, a master may still append a
 * record in the old schema; upgrading a second time is harmless.
 */
async function readClusterAndSchema(log: RecordLog): Promise<Pick<FeedRecord, 'cluster' | 'schema'>> {
  const { first, next } = await log.bounds()
  if (first === next)
    throw new Fault(
      'feed/upgrade',
      'cannot upgrade an empty feed: its first master will use the newest schema',
    )
  const recordAt = async (position: number): Promise<FeedRecord> => {
    const [record] = await log.read(position, { maxBytes: 1 })
    assert(record !== undefined, 'the feed must contain every record within its bounds')
    return decodeRecord(record.bytes)
  }
  const { cluster } = await recordAt(first)
  const { schema } = await recordAt(next - 1)
  return { cluster, schema }
}

/**
 * Checks that all replicas and masters known to the gateways can read `schema`.
 *
 * @returns the reason to reject the upgrade, or undefined if it is safe
 */
export function findUpgradeBlocker(
  schema: number,
  cluster: string,
  statuses: readonly GatewayStatus[],
): string | undefined {
  if (statuses.length === 0)
    return 'cannot check which schemas the replicas and masters support: list all gateways with --gateway, or add --force'
  const foreign = statuses.find((status) => status.cluster !== cluster)
  if (foreign !== undefined)
    return `a gateway serves cluster ${foreign.cluster ?? '(not known yet)'}, but the feed belongs to ${cluster}: check --gateway`
  const members = statuses.flatMap(({ replicas, masters }) => [...replicas, ...masters])
  const unreachable = members.find(({ recordVersion }) => recordVersion === null)
  if (unreachable !== undefined)
    return `${unreachable.id} is unreachable, so its version is unknown: start it, remove it from the gateway's members, or add --force`
  const outdated = members.find(({ recordVersion }) => (recordVersion ?? 0) < schema)
  if (outdated !== undefined)
    return `${outdated.id} supports schemas up to ${outdated.recordVersion}, but the new schema is ${schema}: upgrade it first`
  return undefined
}
