/**
 * `drover feed upgrade` lets the masters of a feed write the newest schema of this release. A process that cannot read the new records ends,
 * so the command refuses while a gateway knows such a process.
 */
import { installCommittedWasm } from '#cli/shared/core.ts'
import { chainIn, feedOpener, feedOptions } from '#cli/shared/feed.ts'
import { assert } from '#lib/assert.ts'
import { Fault } from '#lib/fault.ts'
import type { OptionTable } from '#lib/options.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import type { FeedRecord } from '#feed/records/records.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { decodeRecord, encodeRecord } from '#feed/codec/record.ts'
import { RECORD_VERSIONS_WRITTEN } from '#net/versions.ts'
import { defineCommand } from '#cli/shared/command.ts'
import { fetchStatus } from '#cli/dashboard/status.ts'
import { oneFeedOptions } from './address.ts'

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

export const feedRaiseCommand = defineCommand({
  name: 'feed upgrade',
  description:
    'Run this after upgrading the whole cluster. Fails if a gateway knows of a replica or master that cannot read the new schema.',
  examples: ['drover feed upgrade --feed 127.0.0.1:8650 --gateway http://127.0.0.1:8545'],
  options: { ...options, ...feedOptions },
  async run({ values }) {
    installCommittedWasm() // hashes of the handshake
    const schema = RECORD_VERSIONS_WRITTEN.to
    const log = await feedOpener(values.feed, values, { chainId: chainIn(values), mayCreate: false })()
    try {
      const { cluster, schema: before } = await schemaOf(log)
      if (before >= schema) {
        process.stdout.write(`the feed has schema ${before} already\n`)
        return
      }
      const statuses = values.override ? [] : await Promise.all((values.gateways ?? []).map(fetchStatus))
      const no = values.override ? undefined : whyNotRaise(schema, cluster, statuses)
      if (no !== undefined) throw new Fault('feed/raise', no, { schema })
      const by = { producer: 'operator', epoch: 0, incarnation: 0n, sequence: 0 }
      const [position] = await log.append([
        encodeRecord({ schema, cluster, ...by, body: { kind: 'schemaRaise' } }),
      ])
      process.stdout.write(
        `from position ${position} on the feed has schema ${schema}, before it ${before}\n`,
      )
    } finally {
      await log.close()
    }
  },
})

/**
 * The cluster is that of the first record: the second may come from a cluster that lost the race for the feed. The schema is that of the last
 * record. Just after a raise a master may still append a record of the schema before; a second raise does no harm.
 */
async function schemaOf(log: RecordLog): Promise<Pick<FeedRecord, 'cluster' | 'schema'>> {
  const { first, next } = await log.bounds()
  if (first === next)
    throw new Fault('feed/raise', 'the feed is empty: its first master begins it with the newest schema')
  const recordAt = async (position: number): Promise<FeedRecord> => {
    const [record] = await log.read(position, { maxBytes: 1 })
    assert(record !== undefined, 'a feed has every record within its bounds')
    return decodeRecord(record.bytes)
  }
  const { cluster } = await recordAt(first)
  const { schema } = await recordAt(next - 1)
  return { cluster, schema }
}

/** The reason why a process of the cluster could not go on after the raise; undefined where all known ones could. */
export function whyNotRaise(
  schema: number,
  cluster: string,
  statuses: readonly GatewayStatus[],
): string | undefined {
  if (statuses.length === 0)
    return 'no gateway was asked which schema the replicas and masters read: name all gateways with --gateway, or add --force'
  const foreign = statuses.find((status) => status.cluster !== cluster)
  if (foreign !== undefined)
    return `a gateway serves the cluster ${foreign.cluster ?? '(not known yet)'}, but the feed belongs to ${cluster}: check --gateway`
  const members = statuses.flatMap(({ replicas, masters }) => [...replicas, ...masters])
  const away = members.find(({ recordVersion }) => recordVersion === null)
  if (away !== undefined)
    return `${away.id} is away, so its release is not known: start it, take it out of the gateway's members, or add --force`
  const old = members.find(({ recordVersion }) => (recordVersion ?? 0) < schema)
  if (old !== undefined)
    return `${old.id} reads schema ${old.recordVersion} at most, but the new one is ${schema}: upgrade it first`
  return undefined
}
