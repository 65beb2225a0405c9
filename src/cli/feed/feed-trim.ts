/**
 * `drover feed trim`: manually deletes the oldest records of a feed, unless a known replica or master still
 * needs them.
 */
import { installCommittedWasm } from '#runtime/wasm.ts'
import {
  resolveChainId,
  feedOpener,
  feedOptions,
  resolveGeneration,
  requireTrimSecret,
} from '#runtime/feed.ts'
import { resolveSecret, trimSecretOptions } from '#runtime/secret.ts'
import { Fault } from '#lib/fault.ts'
import { isKafkaAddress } from '#feed/kafka/address.ts'
import type { OptionTable } from '#lib/options.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { decodeRecord } from '#feed/codec/record.ts'
import { defineCommand } from '#cli/command.ts'
import { oneFeedOptions } from '#options/roles/feed.ts'
import {
  fetchMasterPositions,
  type MasterPosition,
  mastersOptions,
  findMissingMasters,
} from '#service/feed/master-positions.ts'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'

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
  options: { ...options, ...trimSecretOptions, ...feedOptions, acceptHistoryLoss: options.acceptHistoryLoss },
  async run({ values }) {
    const { before } = values
    const trimSecret = requireTrimSecret(values)
    installCommittedWasm() // the handshake needs its hash functions
    const known = {
      statuses: await Promise.all((values.gateways ?? []).map(fetchStatus)),
      masters: await fetchMasterPositions(
        values.ignoreMasters ? [] : (values.masters ?? []),
        resolveSecret(values),
      ),
    }
    const blocker = findTrimBlocker(before, known, values)
    if (blocker !== undefined) throw new Fault('feed/trim', blocker, { before })
    const chain = { chainId: resolveChainId(values), mayCreate: false }
    const log = await feedOpener(values.feed, values, { ...chain, trimSecret })()
    try {
      const oldBounds = await log.bounds()
      const mismatch = values.ignoreReplicas
        ? undefined
        : findFeedMismatch(await readFeedName(log, values), known.statuses)
      if (mismatch !== undefined) throw new Fault('feed/trim', mismatch, { before })
      const { first, next } = await log.trim(before)
      process.stdout.write(
        `${first - oldBounds.first} records deleted; the feed now holds positions ${first} to ${next - 1}\n`,
      )
    } finally {
      await log.close()
    }
  },
})

interface FeedName {
  /** Differs from that of an earlier feed with the same cluster and generation. */
  readonly identity: string
  readonly cluster: string
  /** Known only from the feed's first record or from a Kafka address. */
  readonly generation: number | undefined
}

/** Determines the identity, cluster and generation of a feed. Returns undefined if the feed is empty. */
async function readFeedName(
  log: RecordLog,
  { feed }: { readonly feed: string },
): Promise<FeedName | undefined> {
  const [oldest] = await log.read((await log.bounds()).first, { maxBytes: 1 })
  if (oldest === undefined) return undefined
  const { cluster, body } = decodeRecord(oldest.bytes)
  const identity = await log.identity()
  if (body.kind === 'generation') return { identity, cluster, generation: body.generation }
  return { identity, cluster, generation: isKafkaAddress(feed) ? resolveGeneration({ feed }) : undefined }
}

/**
 * Checks that all gateways serve the given feed, and that their replicas follow it. A replica's positions are
 * meaningless for any other feed.
 *
 * @returns the reason to reject the trim, or undefined if all of them match
 */
export function findFeedMismatch(
  name: FeedName | undefined,
  statuses: readonly GatewayStatus[],
): string | undefined {
  if (name === undefined) return undefined
  const other = statuses.find(
    ({ cluster, generation }) => cluster !== name.cluster || generation !== (name.generation ?? generation),
  )
  if (other === undefined) {
    const stale = statuses
      .flatMap(({ replicas }) => replicas)
      .find(({ feed = name.identity }) => feed !== name.identity)
    return (
      stale &&
      `${stale.id} follows another feed with the same name, so its position does not apply to this one: check --feed and --gateway, or add --ignore-replicas`
    )
  }
  const serves =
    other.cluster === null ? 'no feed yet' : `${other.cluster}/${other.generation}, which is another feed`
  return `a gateway serves ${serves}, so the positions of the replicas are unknown: list this feed's gateways with --gateway, or add --ignore-replicas`
}

interface MemberPositions {
  readonly statuses: readonly GatewayStatus[]
  readonly masters: readonly MasterPosition[]
}

interface TrimFlags {
  readonly acceptHistoryLoss: boolean
  readonly ignoreReplicas: boolean
  readonly ignoreMasters: boolean
}

/**
 * Checks that the records before position `before` can be deleted safely.
 *
 * @returns the reason to reject the trim, or undefined if no known member needs the records
 */
export function findTrimBlocker(
  before: number,
  { statuses, masters }: MemberPositions,
  flags: TrimFlags,
): string | undefined {
  if (!flags.acceptHistoryLoss)
    return 'after a trim, new masters and new replicas without a join point can no longer start from the first record. Add --accept-history-loss to confirm, or use drover snapshot retain to trim the feed safely'
  return (
    (flags.ignoreReplicas ? undefined : findReplicaBlocker(before, statuses)) ??
    (flags.ignoreMasters ? undefined : findMasterBlocker(before, masters))
  )
}

function findReplicaBlocker(before: number, statuses: readonly GatewayStatus[]): string | undefined {
  if (statuses.length === 0)
    return 'the positions of the replicas are unknown: list the gateways with --gateway, or add --ignore-replicas'
  const replicas = statuses.flatMap((status) => status.replicas)
  const unknown =
    replicas.find(({ position }) => position === null)?.id ??
    statuses.flatMap(({ unlisted = [] }) => unlisted).find((name) => !replicas.some(({ id }) => id === name))
  if (unknown !== undefined)
    return `${unknown} is unreachable, so its position is unknown: start it, or add --ignore-replicas (it may then be unable to resume)`
  const behind = replicas.find(({ position }) => nextOf(position) < before)
  if (behind !== undefined)
    return `${behind.id} is at position ${behind.position} and needs all later records: trim no further than ${nextOf(behind.position)}, or add --ignore-replicas (it will then be unable to resume)`
  const joinFrom = Math.max(0, ...replicas.map((replica) => replica.joinFrom ?? 0))
  if (joinFrom > 0 && joinFrom < before)
    return `new replicas start from the join point at position ${joinFrom}: trim no further than that, or wait for the next join point`
  return undefined
}

function findMasterBlocker(before: number, masters: readonly MasterPosition[]): string | undefined {
  if (masters.length === 0)
    return 'the positions of the masters are unknown: list their HTTP addresses with --master, or add --ignore-masters'
  const unavailable = masters.find((master) => master.kind === 'unavailable')
  if (unavailable !== undefined)
    return `cannot get the position of the master at ${unavailable.url}: ${unavailable.reason}. Start it, or add --ignore-masters (it may then be unable to restart)`
  const [missingId] = findMissingMasters(masters)
  if (missingId !== undefined)
    return `${missingId} is a master of this feed, but its position is unknown: add its HTTP address to --master, or, if it will never restart, wait until the others forget it, which takes at most a day`
  const behind = masters.filter((master) => master.kind === 'ok').find(({ needsFrom }) => needsFrom < before)
  if (behind !== undefined)
    return `${behind.id} needs the feed from position ${behind.needsFrom} to restart: trim no further than ${behind.needsFrom}, wait for its next checkpoint, or add --ignore-masters (it will then be unable to restart)`
  return undefined
}

/** Returns the position after the last processed record. */
function nextOf(position: number | null): number {
  return (position ?? 0) + 1
}
