/** Decides whether a feed may switch to a newer schema, the version of its records' format. */
import { Fault } from '#base/lib/fault.ts'
import { readRecord } from '#base/io/record-log/read-range.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import type { FeedRecord } from '#cluster/feed/records/records.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'

/**
 * Reads the feed's cluster ID and current schema.
 *
 * The cluster comes from the first record, because the second may belong to a cluster that lost the race to
 * create the feed. The schema comes from the last record. Just after an upgrade, a master may still append a
 * record in the old schema; upgrading a second time is harmless.
 */
export async function readClusterAndSchema(log: RecordLog): Promise<Pick<FeedRecord, 'cluster' | 'schema'>> {
  const { first, next } = await log.bounds()
  if (first === next)
    throw new Fault(
      'feed/upgrade',
      'cannot upgrade an empty feed: its first master will use the newest schema',
    )

  const { cluster } = decodeRecord((await readRecord(log, first)).bytes)
  const { schema } = decodeRecord((await readRecord(log, next - 1)).bytes)
  return { cluster, schema }
}

/**
 * Checks that the gateways, and all replicas and masters known to them, support `schema`.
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

  const oldGateway = statuses.find(({ recordVersion = 0 }) => recordVersion < schema)
  if (oldGateway !== undefined)
    return `the gateway ${oldGateway.id} runs an earlier release: upgrade it first`

  const members = statuses.flatMap(({ replicas, masters }) => [...replicas, ...masters])
  const unreachable = members.find(({ recordVersion }) => recordVersion === null)
  if (unreachable !== undefined)
    return `${unreachable.id} is unreachable, so its version is unknown: start it, remove it from the gateway's members, or add --force`

  const outdated = members.find(({ recordVersion }) => (recordVersion ?? 0) < schema)
  if (outdated !== undefined)
    return `${outdated.id} supports schemas up to ${outdated.recordVersion}, but the new schema is ${schema}: upgrade it first`

  return undefined
}
