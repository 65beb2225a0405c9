/**
 * Runs one power cut: brings the cluster to the cut's moment, cuts the power, boots the machines, replays the blocks
 * to their nodes, and waits until the cluster is well. A cut that misses its moment fails, because it has tested nothing.
 */
import assert from 'node:assert/strict'
import { globSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '#base/lib/fault.ts'
import { get, until } from '#test/chaos/availability/cluster.ts'
import { waitFor } from '#test/support/wait.ts'
import { findWrongValues, takeInventory, waitUntilWell } from './checks.ts'
import { CHAIN, type PowerCluster } from './cluster.ts'
import { type Cut, type Machine, type Moment, needsNewCluster, NODE_MACHINES } from './cuts.ts'
import {
  CHECKPOINT_AGE_MS,
  findLosses,
  findRepeatedWork,
  STATE_COPIED,
  timeOfDay,
  TRIE_BUILT,
} from './judge.ts'
import { Traffic } from './traffic.ts'

const STEP_MS = 120_000
/** Long enough for the gateways to choose a head once the replicas have started. */
const LATE_REPLAY_MS = 8_000
/** The lost tail includes finalized blocks. */
const UNSYNCED_MS = (CHAIN.finalizedBehind + 2) * CHAIN.blockTimeMs

export interface Outcome {
  readonly violations: readonly string[]
  readonly reads: number
  readonly summary: string
}

/** Each function returns at its moment. It may return a check, which runs once the cluster has recovered. */
const MOMENTS: Record<Moment, (cluster: PowerCluster) => Promise<((cutMs: number) => Promise<void>) | void>> =
  {
    'first-start': (cluster) => waitForFile(cluster.dataDir('node1'), 'replica/base/data.mdb'),
    async sync(cluster) {
      const hasLeaves = async (name: Machine) =>
        (await cluster.metrics(name, 'replica'))('state_sync_leaves_total') > 0
      await until('a state sync', async () => (await hasLeaves('node1')) || hasLeaves('node2'), STEP_MS)
      return async (cutMs) =>
        assert.ok(Math.min(...timesOf(STATE_COPIED, cluster)) > cutMs, 'the cut missed the state sync')
    },
    synced: (cluster) => until('a full state', () => timesOf(STATE_COPIED, cluster).length > 0, STEP_MS),
    serving: async () => {},
    async snapshot(cluster) {
      const interrupted = cluster.command('node1', 'snapshot', 'create', '--snapshots', cluster.snapshotsDir)
      await waitForFile(cluster.snapshotsDir, 'chunks/*')
      return async () => {
        assert.equal((await interrupted).code, null, 'the cut missed the snapshot')
        // The next one reuses whichever chunks it finds.
        await runSnapshotCommand('create', cluster)
        await runSnapshotCommand('verify', cluster)
      }
    },
    async restore(cluster) {
      if (globSync('manifests/*', { cwd: cluster.snapshotsDir }).length === 0)
        await runSnapshotCommand('create', cluster)
      await cluster.cut(['node1', 'storage']) // a published snapshot must be durable
      for (const role of ['master', 'replica'])
        rmSync(join(cluster.dataDir('node1'), role), { recursive: true })
      await cluster.disk('node1').sync()
      await cluster.boot('node1')
      cluster.node('node1')?.release()
      await waitForFile(cluster.dataDir('node1'), 'replica/**/chunks/*')
    },
  }

export async function runTrial(cut: Cut, cluster: PowerCluster): Promise<Outcome> {
  const traffic = new Traffic(cluster)
  const found: string[] = []
  const notes: string[] = []
  try {
    if (!needsNewCluster(cut)) await settle(cut, cluster, traffic)
    const wiped = cut.moment === 'restore' ? cut.machines : []
    const established = needsNewCluster(cut) ? [] : NODE_MACHINES.filter((name) => !wiped.includes(name))
    const before = await takeInventory(cluster, established)
    const check = await MOMENTS[cut.moment](cluster)
    await sleep(cut.delayMs)

    const lostBytes = await cluster.cut(cut.machines, cut.writeBack)
    const cutMs = Date.now()
    notes.push(`cut at ${timeOfDay(cutMs)}, block ${cluster.chain.height}`)
    if (lostBytes > 0) notes.push(`Kafka lost ${lostBytes} bytes`)
    else if (losesTail(cut, cluster)) found.push('Kafka did not lose its tail')
    await reboot(cut, cluster)
    await waitUntilWell(cluster, traffic)
    notes.push(`well after ${Math.round((Date.now() - cutMs) / 1_000)} s`)

    const after = await takeInventory(cluster, NODE_MACHINES)
    const lines = cluster.logLines().filter(({ member }) => !wiped.some((name) => member.startsWith(name)))
    found.push(...findLosses(before, after), ...findRepeatedWork(lines, cutMs))
    found.push(...(await findWrongValues(cluster, after)))
    await check?.(cutMs)
  } catch (error) {
    found.push(messageOf(error))
  }
  const { reads, violations } = await traffic.stop()
  return { reads, violations: [...violations, ...found], summary: [...notes, `${reads} reads`].join('; ') }
}

/** Waits until the members have something to lose, and their checkpoints must include it. */
async function settle(cut: Cut, cluster: PowerCluster, traffic: Traffic): Promise<void> {
  await waitUntilWell(cluster, traffic)
  await cluster.setKafkaSync(cut.isKafkaUnsynced ? 'never' : 'always')
  const builtMs = timesOf(TRIE_BUILT, cluster)
  assert.ok(builtMs.length > 0, `no member has logged "${TRIE_BUILT}"`)
  const checkpointInMs = Math.max(...builtMs) + CHECKPOINT_AGE_MS - Date.now()
  await sleep(Math.max(checkpointInMs, losesTail(cut, cluster) ? UNSYNCED_MS : 0))
}

async function reboot({ machines, downMs, isReplayLate }: Cut, cluster: PowerCluster): Promise<void> {
  await Promise.all(machines.map((name, i) => sleep(downMs[i]).then(() => cluster.boot(name))))
  if (isReplayLate) {
    for (const name of NODE_MACHINES) {
      const isLive = async () => (await get(`${cluster.url(name, 'replica')}/live`)) !== undefined
      await until(`the replica on ${name} to start`, isLive, STEP_MS)
    }
    await sleep(LATE_REPLAY_MS)
  }
  for (const name of machines) cluster.node(name)?.release()
}

function losesTail({ isKafkaUnsynced }: Cut, { stack }: PowerCluster): boolean {
  return isKafkaUnsynced === true && stack === 'kafka'
}

function timesOf(message: string, cluster: PowerCluster): number[] {
  return cluster.logLines().flatMap((line) => (line.message === message ? line.atMs : []))
}

async function waitForFile(cwd: string, pattern: string): Promise<void> {
  await waitFor(pattern, STEP_MS, () => globSync(pattern, { cwd })[0])
}

async function runSnapshotCommand(name: 'create' | 'verify', cluster: PowerCluster): Promise<void> {
  const { code, stderr } = await cluster.command(
    'node1',
    'snapshot',
    name,
    '--snapshots',
    cluster.snapshotsDir,
  )
  assert.ok(code === 0, `drover snapshot ${name} failed: ${stderr}`)
}
