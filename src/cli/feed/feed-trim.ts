/** `drover feed trim` drops the oldest records of a feed by hand, and refuses if a known member still needs them. */
import { installCommittedWasm } from '#cli/shared/core.ts'
import { chainIn, feedOpener, feedOptions, generationIn, neededTrimSecret } from '#cli/shared/feed.ts'
import { secretIn, trimSecretOptions } from '#cli/shared/secret.ts'
import { Fault } from '#lib/fault.ts'
import { isKafkaAddress } from '#feed/kafka/address.ts'
import type { OptionTable } from '#lib/options.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { decodeRecord } from '#feed/codec/record.ts'
import { defineCommand } from '#cli/shared/command.ts'
import { oneFeedOptions } from './address.ts'
import { fetchMasterPositions, type MasterPlace, mastersOptions, unheardMasters } from './master-place.ts'
import { fetchStatus } from '#cli/dashboard/status.ts'

const options = {
  ...oneFeedOptions,
  before: {
    flag: 'before',
    type: 'integer',
    required: true,
    min: 0,
    value: 'position',
    help: 'Delete the records before this position. An embedded feed deletes only whole segments',
  },
  gateways: {
    flag: 'gateway',
    type: 'list',
    address: 'gateway',
    value: 'url,...',
    help: 'Gateways to query for the feed positions of replicas',
  },
  ...mastersOptions,
  retired: {
    flag: 'retired',
    type: 'list',
    value: 'name,...',
    help: 'Masters that will never restart, and whose positions can be ignored',
  },
  acceptHistoryLoss: {
    flag: 'accept-history-loss',
    type: 'switch',
    help: 'Confirm that new masters and replicas will need a snapshot to start',
  },
  ignoreReplicas: {
    flag: 'ignore-replicas',
    type: 'switch',
    help: 'Trim even if a replica needs the records or its position is unknown. That replica cannot resume',
  },
  ignoreMasters: {
    flag: 'ignore-masters',
    type: 'switch',
    help: 'Trim even if a master needs the records or its position is unknown. That master cannot restart',
  },
} as const satisfies OptionTable

export const feedTrimCommand = defineCommand({
  name: 'feed trim',
  description:
    'Fails if a replica or master still needs the records, or if one of them is unreachable. To trim on a schedule, use `drover snapshot retain`.',
  examples: [
    'drover feed trim --feed 127.0.0.1:8650 --before 100000 \\\n    --gateway http://127.0.0.1:8545 --master http://127.0.0.1:8640 \\\n    --trim-secret-file trim.secret --accept-history-loss',
  ],
  options: { ...options, ...trimSecretOptions, ...feedOptions },
  async run({ values }) {
    const { before } = values
    const trimSecret = neededTrimSecret(values)
    installCommittedWasm() // hashes of the handshake
    const known = {
      statuses: await Promise.all((values.gateways ?? []).map(fetchStatus)),
      masters: await fetchMasterPositions(
        values.ignoreMasters ? [] : (values.masters ?? []),
        secretIn(values),
      ),
    }
    const no = whyNotTrim(before, known, values)
    if (no !== undefined) throw new Fault('feed/trim', no, { before })
    const chain = { chainId: chainIn(values), mayCreate: false }
    const log = await feedOpener(values.feed, values, { ...chain, trimSecret })()
    try {
      const was = await log.bounds()
      const other = values.ignoreReplicas
        ? undefined
        : whyOtherFeed(await nameOf(log, values), known.statuses)
      if (other !== undefined) throw new Fault('feed/trim', other, { before })
      const { first, next } = await log.trim(before)
      process.stdout.write(
        `${first - was.first} records are dropped; the feed is now ${first} to ${next - 1}\n`,
      )
    } finally {
      await log.close()
    }
  },
})

interface FeedName {
  readonly cluster: string
  /** Only the first record and an address on Kafka tell it. */
  readonly generation: number | undefined
}

/** Undefined for an empty feed. */
async function nameOf(log: RecordLog, { feed }: { readonly feed: string }): Promise<FeedName | undefined> {
  const [oldest] = await log.read((await log.bounds()).first, { maxBytes: 1 })
  if (oldest === undefined) return undefined
  const { cluster, body } = decodeRecord(oldest.bytes)
  if (body.kind === 'generation') return { cluster, generation: body.generation }
  return { cluster, generation: isKafkaAddress(feed) ? generationIn({ feed }) : undefined }
}

/** A gateway lists only the replicas of the feed that it serves, and their positions say nothing about another. */
export function whyOtherFeed(
  name: FeedName | undefined,
  statuses: readonly GatewayStatus[],
): string | undefined {
  if (name === undefined) return undefined
  const other = statuses.find(
    ({ cluster, generation }) => cluster !== name.cluster || generation !== (name.generation ?? generation),
  )
  if (other === undefined) return undefined
  const serves =
    other.cluster === null ? 'no feed yet' : `${other.cluster}/${other.generation}, which is another feed`
  return `a gateway serves ${serves}, so the positions of the replicas are unknown: name gateways of this feed, or add --ignore-replicas`
}

interface Known {
  readonly statuses: readonly GatewayStatus[]
  readonly masters: readonly MasterPlace[]
}

interface Said {
  readonly acceptHistoryLoss: boolean
  readonly ignoreReplicas: boolean
  readonly ignoreMasters: boolean
  readonly retired?: readonly string[] | undefined
}

/** The reason to refuse; undefined if no known member needs the records. */
export function whyNotTrim(before: number, { statuses, masters }: Known, said: Said): string | undefined {
  if (!said.acceptHistoryLoss)
    return 'a new master begins at the first record, and so does a new replica without a join point: once it is gone they cannot be started. Add --accept-history-loss if that is what you want, or let drover snapshot retain trim the feed safely'
  return (
    (said.ignoreReplicas ? undefined : whyNotReplicas(before, statuses)) ??
    (said.ignoreMasters ? undefined : whyNotMasters(before, masters, said))
  )
}

function whyNotReplicas(before: number, statuses: readonly GatewayStatus[]): string | undefined {
  if (statuses.length === 0)
    return 'the positions of the replicas are unknown: name the gateways with --gateway, or add --ignore-replicas'
  const replicas = statuses.flatMap((status) => status.replicas)
  const unknown =
    replicas.find(({ position }) => position === null)?.id ??
    statuses.flatMap(({ unlisted = [] }) => unlisted).find((name) => !replicas.some(({ id }) => id === name))
  if (unknown !== undefined)
    return `${unknown} is away, and its position is unknown: start it, or add --ignore-replicas and lose it`
  const behind = replicas.find(({ position }) => nextOf(position) < before)
  if (behind !== undefined)
    return `${behind.id} stands at ${behind.position} and needs what comes after: trim no further than ${nextOf(behind.position)}, or add --ignore-replicas and lose it`
  const joinFrom = Math.max(0, ...replicas.map((replica) => replica.joinFrom ?? 0))
  if (joinFrom > 0 && joinFrom < before)
    return `new replicas begin at the join point at position ${joinFrom}: trim no further than that, or wait for the next one`
  return undefined
}

function whyNotMasters(
  before: number,
  masters: readonly MasterPlace[],
  { retired = [] }: Said,
): string | undefined {
  if (masters.length === 0)
    return 'the positions of the masters are unknown: name their HTTP ports with --master, or add --ignore-masters'
  const silent = masters.find((master) => master.kind === 'silent')
  if (silent !== undefined)
    return `the master at ${silent.url} does not say where it stands: ${silent.why}. Start it, or add --ignore-masters and lose it`
  const unnamed = unheardMasters(masters).find((id) => !retired.includes(id))
  if (unnamed !== undefined)
    return `${unnamed} is a master of this feed, and its position is unknown: name its HTTP port with --master, too, or add --retired ${unnamed} and lose it`
  const behind = masters
    .filter((master) => master.kind === 'kept')
    .find(({ needsFrom }) => needsFrom < before)
  if (behind !== undefined)
    return `${behind.id} would need the feed from position ${behind.needsFrom} on when it is started again: trim no further than ${behind.needsFrom}, wait until it has kept more, or add --ignore-masters and lose it`
  return undefined
}

/** The position after the last processed record. */
function nextOf(position: number | null): number {
  return (position ?? 0) + 1
}
