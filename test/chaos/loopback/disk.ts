/**
 * Full, failing and corrupted disks, and wall-clock jumps. Each case must produce a clear
 * error with a code. Processes that can still serve must keep serving, and all must recover once the cause is
 * removed. At the end no data may be lost or duplicated. Only `Date` jumps, because Drover measures time with
 * the monotonic clock.
 */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { waitForNewBlocks } from '#test/e2e/cluster/assertions.ts'
import type { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { processesOf } from '#test/chaos/processes.ts'
import { HOLDERS } from '#test/e2e/clients/token-chain.ts'
import type { Cluster } from '#test/support/cluster.ts'
import { waitFor } from '#test/support/wait.ts'
import { limitFileSize } from '#test/support/small-disk.ts'
import type { LoopbackFault, Scene, Setup } from './rig.ts'

const WAIT_MS = 60_000
/** Long enough for a process to exit if it cannot survive the fault. */
const SURVIVAL_MS = 3_000
const HOUR_MS = 3_600_000

const SMALL_DISKS = { setup: { replicas: 2, smallDisks: ['feed', 'm1', 'r1'] }, blockMs: 250 }
const GROWING = { ...SMALL_DISKS, calldataBytes: 20_000 }
const JUMPING_CLOCKS: Setup = {
  env(dir) {
    writeFileSync(join(dir, 'clock'), '0')
    const preload = join(import.meta.dirname, 'jumping-clock.ts')
    return { CHAOS_CLOCK_FILE: join(dir, 'clock'), NODE_OPTIONS: `--import=${preload}` }
  },
}

export const DISK_FAULTS: Readonly<Record<string, LoopbackFault>> = {
  'feed-full': { ...GROWING, inject: fillFeed },
  'feed-failing': { ...SMALL_DISKS, inject: failFeedWrites },
  'replica-full': { ...GROWING, inject: fillReplica },
  'master-full': { ...GROWING, inject: fillMaster },
  'flipped-bit': { ...SMALL_DISKS, inject: flipBitInFeed },
  'clock-jumps': { setup: JUMPING_CLOCKS, blockMs: 250, inject: jumpClocks },
}

async function fillFeed({ chain: { cluster }, disk }: Scene): Promise<void> {
  disk('feed').fill()
  await waitForLog(cluster.feed, /no space left for .*feed/)
  await assertKeepsServing(cluster)
}

async function failFeedWrites({ chain: { cluster } }: Scene): Promise<void> {
  const { feed, dir } = cluster
  limitFileSize(feed.pid as number, statSync(lastSegment(dir)).size)
  await waitForLog(feed, /disk I\/O failed on .*EFBIG/)
  await assertKeepsServing(cluster)
  limitFileSize(feed.pid as number, undefined)
}

async function fillReplica({ chain: { cluster }, disk }: Scene): Promise<void> {
  const { process, url } = cluster.replicas[0] ?? assert.fail('the cluster has no replica')
  disk('r1').fill()
  await waitForLog(process, /the disk is full: block writes are paused/)
  await waitForNewBlocks(cluster.gateway.url, 2)
  await assert.rejects(result(url, 'eth_blockNumber'), /stopped following the feed \(store\/disk-low\)/)
}

async function fillMaster({ chain: { cluster }, disk }: Scene): Promise<void> {
  disk('m1').fill()
  await waitForLog(cluster.master, /store\/disk-low/)
  await assertKeepsServing(cluster)
}

async function flipBitInFeed({ chain: { cluster } }: Scene): Promise<void> {
  const { feed, dir } = cluster
  await feed.stop()
  const file = lastSegment(dir)
  const whole = readFileSync(file)
  const corrupted = Buffer.from(whole)
  const at = Math.floor(whole.length / 2)
  corrupted[at] = (corrupted[at] as number) ^ 1
  writeFileSync(file, corrupted)
  const starting = feed.start()
  await feed.waitForLog(/feed\/damaged.*damaged at byte \d+/)
  if (!readFileSync(file).equals(corrupted)) throw new Error('the feed host modified a corrupt segment')
  writeFileSync(file, whole)
  await starting
}

async function jumpClocks({ chain: { cluster } }: Scene): Promise<void> {
  for (const hours of [1, -2, 0]) {
    const seen = processesOf(cluster).map((one) => waitForLog(one, /the wall clock jumped by/))
    writeFileSync(join(cluster.dir, 'clock'), String(hours * HOUR_MS))
    await Promise.all(seen)
    await waitForNewBlocks(cluster.gateway.url, 4)
  }
}

/** Waits for a new log line of the process that matches `what`. */
async function waitForLog(process: DroverProcess, what: RegExp): Promise<void> {
  const before = process.log.length
  const isLogged = (): boolean => what.test(process.log.slice(Math.min(before, process.log.length - 1)))
  await waitFor(
    `drover ${process.args[0]} to log ${what}`,
    WAIT_MS,
    () => isLogged() || !process.isRunning || undefined,
  )
  if (!process.isRunning)
    throw new Error(`drover ${process.args[0]} exited (${process.exitStatus}): ${process.log.slice(-500)}`)
}

async function assertKeepsServing({ gateway }: Cluster): Promise<void> {
  await result(gateway.url, 'eth_getBalance', [HOLDERS[0], 'latest'])
  await sleep(SURVIVAL_MS)
  await result(gateway.url, 'eth_getBalance', [HOLDERS[0], 'latest'])
}

function lastSegment(dir: string): string {
  const name = readdirSync(join(dir, 'feed'))
    .filter((file) => file.endsWith('.log'))
    .sort()
    .at(-1)
  if (name === undefined) throw new Error('the feed has no segment')
  return join(dir, 'feed', name)
}
