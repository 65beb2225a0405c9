/** Checks the services that a cluster file names: each Kafka broker and the topic, each etcd member, and the snapshot storage. */
import { existsSync } from 'node:fs'
import type { ClusterFile, Machine } from '#service/cluster-file/cluster-file.ts'
import { openEtcdGateway, parseControl, readEtcdTls } from '#service/control/open.ts'
import { controlOptions } from '#service/options/roles/control.ts'
import { securityOf } from '#service/runtime/credentials/kafka.ts'
import { feedOptions } from '#service/runtime/feed.ts'
import { locationKind } from '#service/options/roles/snapshot.ts'
import { openLocation } from '#service/snapshot/locations.ts'
import { checkEtcd, type EtcdMemberCheck } from '#cluster/control/etcd/check.ts'
import { COMPACTION_REMEDY } from '#cluster/control/etcd/compaction.ts'
import { parseKafkaAddress, topicOf } from '#cluster/feed/kafka/address.ts'
import type { KafkaCheck } from '#cluster/feed/kafka/check.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { dnsRemedy } from '#base/lib/network-error.ts'
import { openScope } from '#base/lib/scope.ts'
import type { Finding } from '#master/profile/findings.ts'
import { repositoryOptions } from '#cluster/snapshot/options.ts'
import { textOf } from './machine.ts'
import { formatMs, inTime } from './report.ts'
import { otherOwnerOf, whyUnwritable } from '#base/io/node/disk/permissions.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { probeWrites } from '#cluster/snapshot/repository/probe.ts'

/** The fewest brokers or etcd members that survive the loss of one. */
const REDUNDANT = 3

/** Resolves options as the cluster's processes would. @throws Fault options/* */
export type ValuesOf = <T extends OptionTable>(table: T) => OptionValues<T>

/** Returns the findings about a feed on Kafka. @throws Fault options/*, net/timeout */
export async function checkBrokers({ feed, chainId }: ClusterFile, valuesOf: ValuesOf): Promise<Finding[]> {
  if (feed.kind !== 'kafka') return []

  const { checkKafka } = await import('#cluster/feed/kafka/check.ts')
  const values = valuesOf(feedOptions)
  const address = parseKafkaAddress(feed.address)
  const topic = topicOf(address, BigInt(chainId ?? 0))

  const { brokers } = address
  const checking = checkKafka({
    brokers,
    topic,
    allowRetention: values.acceptHistoryLoss,
    ...securityOf(values),
  })
  return kafkaFindings(await inTime(`the brokers ${brokers.join(', ')}`, checking), {
    name: topic,
    listed: brokers,
  })
}

/**
 * Turns the check of Kafka into one finding for each broker, one for the feed's topic, and one for each
 * warning. An unreachable broker is `limited`, and an unusable topic is `failed`.
 *
 * `name` is the topic's name, and `listed` has the brokers in the cluster file. `brokerCount` is the number
 * of brokers that Kafka itself reports, and `topic` is undefined until the topic exists.
 */
export function kafkaFindings(
  { brokers, brokerCount, topic, problem, warnings }: KafkaCheck,
  { name, listed }: { readonly name: string; readonly listed: readonly string[] },
): Finding[] {
  const rows = brokers.map((broker): Finding => {
    const { address } = broker
    if (!('error' in broker))
      return { topic: 'broker', status: 'ok', text: `${address}, round trip ${formatMs(broker.roundTripMs)}` }

    // The error of a rejection has its own remedy.
    if (broker.isRejected) return { topic: 'broker', status: 'limited', text: broker.error }

    const remedy = listed.includes(address)
      ? (dnsRemedy(broker.error) ?? 'start the broker, open its port, or correct feed.kafka')
      : "a broker advertises this address: make it reachable, or correct that broker's advertised.listeners"
    return { topic: 'broker', status: 'limited', text: `${address}: ${broker.error}`, remedy }
  })

  const found = (status: Finding['status'], text: string, remedy?: string): Finding[] => [
    ...rows,
    { topic: 'feed', status, text, remedy },
    ...warnings.map((warning) => ({ topic: 'feed', status: 'limited', text: warning }) as const),
  ]

  if (brokers.every((broker) => 'error' in broker && !broker.isRejected))
    return found('failed', 'no broker responds')
  if (problem !== undefined) return found('failed', problem)
  if (topic === undefined && listed.length >= REDUNDANT && brokerCount < REDUNDANT)
    return found(
      'limited',
      `Kafka reports ${brokerCount} of ${REDUNDANT} brokers, and the first master creates ${name} only once all have joined`,
      'start the others, and check that all belong to one cluster',
    )

  const copies = topic?.replicas.length ?? Math.min(brokerCount, REDUNDANT)
  const text = topic
    ? `${name} has the required settings, and ${topic.inSync.length} of ${copies} copies in sync`
    : `${name} does not exist yet; the first master creates it`

  // Kafka rejects writes to a topic without a leader. A redundant topic also needs two copies in sync.
  const rejectsWrites =
    topic !== undefined && (topic.leader < 0 || (copies >= REDUNDANT && topic.inSync.length < 2))
  if (rejectsWrites) return found('failed', `${text}, so it takes no records`, 'start its brokers')

  if (copies >= REDUNDANT && listed.length > 1) return found('ok', text)
  return found(
    'limited',
    `${text}. The loss of one broker can stop the head`,
    'run three brokers, and list them in feed.kafka',
  )
}

/** Returns the findings about a control store on etcd. @throws Fault options/* */
export async function checkControlStore({ control }: ClusterFile, valuesOf: ValuesOf): Promise<Finding[]> {
  if (control.kind !== 'etcd') return []

  const values = valuesOf(controlOptions)
  const { scheme, ...target } = parseControl(values.control ?? '')
  const gateway = openEtcdGateway(readEtcdTls(values, scheme))
  const checking = checkEtcd(target, { clock: createClock(), gateway })
  return etcdFindings(await inTime('etcd', checking).finally(() => gateway.close()))
}

/** Turns the checks of etcd's members into findings. A member can complete its read only with a quorum. */
export function etcdFindings(members: readonly EtcdMemberCheck[]): Finding[] {
  const rows = members.map((member): Finding => {
    if (!('error' in member)) {
      const note = member.isCompacted === undefined ? '; too few revisions yet to check auto-compaction' : ''
      return { topic: 'etcd', status: 'ok', text: `${member.address} completes a quorum read${note}` }
    }

    const remedy = member.hasResponded
      ? undefined
      : (dnsRemedy(member.error) ?? 'start the member, open its port, or correct control.etcd')
    return { topic: 'etcd', status: 'limited', text: `${member.address}: ${member.error}`, remedy }
  })

  const found = (status: Finding['status'], text: string, remedy: string): Finding[] => [
    ...rows,
    { topic: 'control', status, text, remedy },
  ]

  const healthy = members.flatMap((member) => ('error' in member ? [] : member))
  if (healthy.length === 0)
    return found(
      'failed',
      'no member of etcd is usable, so no gateway can start',
      'correct the errors above, for a majority of them',
    )
  if (new Set(healthy.map(({ clusterId }) => clusterId)).size > 1)
    return found(
      'failed',
      'these members belong to different etcd clusters, so gateways could serve different heads',
      'list the members of one cluster in control.etcd',
    )

  if (healthy.some(({ isCompacted }) => isCompacted === false))
    rows.push({
      topic: 'control',
      status: 'limited',
      text: 'etcd keeps its old revisions, so gateways stop recording their head there before they fill its quota',
      remedy: COMPACTION_REMEDY,
    })

  // Count members by ID, because several addresses may lead to the same one. Each unreachable address counts as one.
  const distinct = new Set(healthy.map(({ memberId }) => memberId)).size + members.length - healthy.length
  if (distinct >= REDUNDANT) return rows
  return found(
    'limited',
    `control.etcd leads to ${distinct} of ${REDUNDANT} members. While etcd is unreachable, reads go on only until a gateway fails or restarts`,
    'list three members',
  )
}

/**
 * Returns the findings about the snapshot storage. Every machine checks that it can list the snapshots, and a
 * machine that takes snapshots also checks that it can write them.
 */
export async function checkSnapshots(machine: Machine | undefined, valuesOf: ValuesOf): Promise<Finding[]> {
  const values = valuesOf(repositoryOptions)
  const [location] = values.snapshots
  if (location === undefined) return []

  const topic = 'snapshots'
  const job = machine?.processes.find(({ role }) => role === 'snapshot')
  const isFolder = locationKind(location) === 'folder'

  await using scope = openScope('check snapshots')
  const store = await openLocation(location, values, scope.signal)
  const count = (await inTime(store.address, store.list('manifests'))).length

  // A folder must be writable for the current user, and for the user who takes the snapshots. That is the
  // owner of the data directory of `job`, the process that takes them.
  const remedy =
    'give the directory and its folders the group drover, with one ID on all machines, and mode 2770'
  const error = isFolder && job && whyUnwritable(location, { contents: 'folders' })
  if (error) return [{ topic, status: 'failed', text: `cannot write to ${location}: ${error}`, remedy }]

  const user = job && otherOwnerOf(textOf(job, 'datadir') ?? '')
  const ownerError = isFolder && user && whyUnwritable(location, { user, contents: 'folders' })
  if (ownerError) return [{ topic, status: 'limited', text: ownerError, remedy }]

  if (isFolder && !existsSync(location)) {
    return [
      {
        topic,
        status: 'limited',
        text: `${location} does not exist, so it would be created on this machine`,
        remedy: 'mount a directory that all machines share',
      },
    ]
  }

  // Test a write, except as root in a folder: root would create subfolders that the job's user might be unable to use.
  const isRootInFolder = isFolder && process.geteuid?.() === 0
  if (job && !isRootInFolder) await inTime(store.address, probeWrites(store, createRandom()))

  const warnings = store.audit ? await inTime(store.address, store.audit(job ? 'write' : 'read')) : []

  return [
    {
      topic,
      status: 'ok',
      text: `${store.address} is ${job ? 'writable' : 'readable'}; snapshots: ${count}`,
    },
    ...warnings.map((warning) => ({ topic, status: 'limited', ...warning }) as const),
  ]
}
