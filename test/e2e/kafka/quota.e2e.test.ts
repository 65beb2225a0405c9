/**
 * A cluster on a real Kafka broker whose readers want a quarter more than their quota, for two minutes. No member
 * takes the empty responses for lost records, not even one that restarts meanwhile, and all catch up afterwards.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { readRange } from '#base/io/record-log/read-range.ts'
import type { LogRecord } from '#base/io/record-log/record-log.ts'
import { digestOf, hasLost } from '#cluster/feed/codec/truncation.ts'
import { assertReplicasMatchClient, waitForNewBlocks } from '#test/e2e/cluster/assertions.ts'
import { withFeed } from '#test/e2e/cluster/published.ts'
import { openKafkaRig } from '#test/e2e/cluster/rig.ts'
import type { Cluster } from '#test/support/cluster.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

const MEASURE_MS = 10_000
const THROTTLED_MS = 120_000
const OVERLOAD = 1.25
const WAIT_MS = 60_000
const CLIENT_QUOTA = ['--alter', '--entity-type', 'clients', '--entity-name', 'drover']
const LOSS =
  /feed\/truncated|feed\/too-old|store\/damaged|pipeline-failed|have lost|has lost|no response within/

test('no member of a cluster over its Kafka quota reports a lost record, exits or rebuilds', {
  ...needs('kafka', 'geth'),
  timeout: scaled(600_000),
}, async (t) => {
  const rig = await openKafkaRig({ blockTimeMs: 1_000, masters: 2, replicas: 2, blocks: 'light' })
  t.after(() => rig.close())
  const { cluster, brokers } = rig
  const readers = [...cluster.masters, ...cluster.replicas.map(({ process }) => process)]
  const members = [...readers, cluster.gateway.process].map((member) => member.killOn(LOSS))
  await waitForNewBlocks(cluster.gateway.url, 3)

  // Allow the readers four fifths of the bytes that they need.
  const { bytesPerSecond, checkpoint } = await measureFeed(cluster)
  const quota = Math.floor((readers.length * bytesPerSecond) / OVERLOAD)
  brokers[0].command(
    'kafka.admin.ConfigCommand',
    ...CLIENT_QUOTA,
    '--add-config',
    `consumer_byte_rate=${quota}`,
  )
  const endMs = performance.now() + THROTTLED_MS

  // A member looks for lost records when it connects, so restart one of each role while it is throttled.
  for (const reader of readers) await reader.waitForLog(/feed\/throttled.*consumer_byte_rate/)
  const restarted = [readers[1], readers[3]].filter((reader) => reader !== undefined)
  for (const reader of restarted) await reader.stop()
  const starting = Promise.all(restarted.map((reader) => reader.start(THROTTLED_MS + WAIT_MS)))

  // Run the same check on new connections until the time is over.
  let checks = 0
  for (; performance.now() < endMs; checks++) {
    assert.equal(await withFeed(cluster, (feed) => hasLost(feed, checkpoint)), false)
    await sleep(1_000)
  }
  brokers[0].command('kafka.admin.ConfigCommand', ...CLIENT_QUOTA, '--delete-config', 'consumer_byte_rate')
  t.diagnostic(
    `${readers.length} readers of ${Math.round(bytesPerSecond)} B/s, quota ${quota} B/s, ${checks} checks`,
  )

  await starting
  await waitForNewBlocks(cluster.gateway.url, 3)
  await rig.quiet()
  await assertReplicasMatchClient(cluster, rig.reference, rig.accounts)
  for (const url of [...cluster.operators, ...cluster.replicas.map((replica) => replica.url)])
    await waitFor(`${url} to be ready`, WAIT_MS, async () => (await fetch(`${url}/ready`)).ok || undefined)

  for (const member of members) assert.ok(member.isRunning, member.log)
  await readers[0]?.waitForLog(/stopped throttling/)
})

/** Measures how fast the feed grows, and returns that with a reference to its newest record. */
function measureFeed(cluster: Cluster) {
  return withFeed(cluster, async (feed) => {
    const from = (await feed.bounds()).next
    await sleep(MEASURE_MS)

    const records: LogRecord[] = []
    for await (const batch of readRange(feed, from, (await feed.bounds()).next)) records.push(...batch)
    const { position, bytes } = records.at(-1) ?? assert.fail('the feed does not grow')
    const totalBytes = records.reduce((sum, record) => sum + record.bytes.length, 0)
    return {
      bytesPerSecond: (1_000 * totalBytes) / MEASURE_MS,
      checkpoint: { position, digest: digestOf(bytes) },
    }
  })
}
