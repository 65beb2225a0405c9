/**
 * Chaos scenario: full, failing and corrupted disks, and wall-clock jumps. Each case must produce a clear
 * error with a code. Processes that can still serve must keep serving, and all must recover once the cause is
 * removed. At the end no data may be lost or duplicated. Only `Date` jumps, because Drover measures time with
 * the monotonic clock.
 */
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { DEV_ACCOUNTS } from '#dev/genesis.ts'
import { messageOf } from '#lib/fault.ts'
import {
  assertEachBlockOnce,
  assertReplicasMatchClient,
  waitForNewBlocks,
  assertStoresMatchFreshReplica,
} from '#test/e2e/cluster/assertions.ts'
import type { DroverProcess } from '#test/support/drover-process.ts'
import { rpcCall, result } from '#test/support/json-rpc.ts'
import { anvilPath } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import type { ChaosScenario } from './chaos.ts'
import { openRig, type Rig } from './rig.ts'
import { limitFileSize, mountSmallDisk, type SmallDisk, smallDisksMissing } from '#test/support/small-disk.ts'

const WAIT_MS = 60_000
/** Long enough for a process to exit if it cannot survive the fault. */
const SURVIVAL_MS = 3_000
const HOUR_MS = 3_600_000
const BIG_DATA_BYTES = 60_000

interface CaseContext {
  readonly rig: Rig
  readonly disks: { readonly feed: SmallDisk; readonly m1: SmallDisk; readonly r1: SmallDisk }
}

export const scenario: ChaosScenario = {
  name: 'disk',
  summary: 'full disks on feed host, master and replica; a failing disk; a flipped bit; wall-clock jumps',
  flags: ['only'],
  missing: () => (anvilPath() === undefined ? 'anvil has no package for this platform' : smallDisksMissing()),
  async run({ log, flags }) {
    const mounts: SmallDisk[] = []
    const mount = (dir: string, megabytes: number): SmallDisk => {
      const disk = mountSmallDisk(dir, megabytes)
      mounts.push(disk)
      return disk
    }
    let disks: CaseContext['disks'] | undefined
    const rig = await openRig({
      blockTimeMs: 250,
      prepare(dir) {
        disks = {
          feed: mount(join(dir, 'feed'), 48),
          m1: mount(join(dir, 'm1'), 48),
          r1: mount(join(dir, 'r1'), 48),
        }
      },
      unmount: () => {
        for (const disk of mounts) disk.unmount()
      },
    })
    const violations: string[] = []
    let passed = 0
    try {
      const context = { rig, disks: disks as CaseContext['disks'] }
      for (const [name, runCase] of Object.entries(cases)) {
        if (flags['only'] !== undefined && flags['only'] !== name) continue
        try {
          const startedMs = performance.now()
          await runCase(context)
          await waitForNewBlocks(rig.cluster.gateway.url, 2)
          passed++
          log(`${name}: passed (${Math.round((performance.now() - startedMs) / 1_000)} s)`)
        } catch (error) {
          violations.push(`${name}: ${messageOf(error)}`)
          log(`${name}: ${messageOf(error)}`)
          for (const disk of mounts) disk.empty() // otherwise all later cases would fail too
        }
      }
      await rig.quiet()
      for (const check of [
        () => assertReplicasMatchClient(rig.cluster, rig.anvil),
        () => assertEachBlockOnce(rig.cluster),
        () => assertStoresMatchFreshReplica(rig.cluster, rig.genesisFile),
      ])
        await check().catch((error: unknown) => violations.push(messageOf(error).slice(0, 1_000)))
    } finally {
      await rig.close()
    }
    return {
      verdict: `${passed} cases: clear errors, no data lost, recovery once the cause is removed`,
      violations,
      counts: { scenes: passed },
    }
  },
}

const cases: Readonly<Record<string, (context: CaseContext) => Promise<void>>> = {
  'feed-full': async ({ rig, disks }) => {
    const { feed, master, gateway } = rig.cluster
    disks.feed.fill()
    await waitForLog(feed, /no space left for .*feed/)
    await assertSurvives(rig, [feed, master, gateway.process])
    disks.feed.empty()
  },
  'feed-failing': async ({ rig }) => {
    const { feed, master, gateway, dir } = { ...rig.cluster, dir: rig.dir }
    limitFileSize(feed.pid as number, statSync(lastSegment(dir)).size)
    await waitForLog(feed, /disk I\/O failed on .*EFBIG/)
    await assertSurvives(rig, [feed, master, gateway.process])
    limitFileSize(feed.pid as number, undefined)
  },
  'replica-full': async ({ rig, disks }) => {
    const [first] = rig.cluster.replicas
    if (first === undefined) throw new Error('the cluster has no replica')
    const big = bigTraffic(rig)
    try {
      disks.r1.fill()
      await waitForLog(first.process, /the disk is full: block writes are paused/)
      const stuckAt = Number(await result(first.url, 'eth_blockNumber'))
      await waitForNewBlocks(rig.cluster.gateway.url, 2)
      if (Number(await result(first.url, 'eth_getTransactionCount', [DEV_ACCOUNTS[0], 'latest'])) === 0)
        throw new Error('the replica does not serve its stored blocks')
      disks.r1.empty()
      await waitFor('the replica to resume', WAIT_MS, async () =>
        Number(await result(first.url, 'eth_blockNumber')) > stuckAt + 2 ? true : undefined,
      )
    } finally {
      clearInterval(big)
    }
  },
  'master-full': async ({ rig, disks }) => {
    const { master, gateway, feed } = rig.cluster
    const big = bigTraffic(rig)
    try {
      disks.m1.fill()
      await waitForLog(master, /store\/disk-low/)
      await assertSurvives(rig, [master, gateway.process, feed])
      disks.m1.empty()
      await waitForNewBlocks(gateway.url, 2)
    } finally {
      clearInterval(big)
    }
  },
  'flipped-bit': async ({ rig }) => {
    const { feed } = rig.cluster
    await feed.stop()
    const file = lastSegment(rig.dir)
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
  },
  'clock-jumps': async ({ rig }) => {
    const { master, feed, gateway, replicas } = rig.cluster
    const file = join(rig.dir, 'clock')
    writeFileSync(file, '0')
    const all = [feed, master, gateway.process, ...replicas.map(({ process }) => process)]
    process.env['CHAOS_CLOCK_FILE'] = file
    process.env['NODE_OPTIONS'] = `--import=${join(import.meta.dirname, 'jumping-clock.ts')}`
    try {
      for (const one of all) {
        await one.stop()
        await one.start()
      }
      await waitForNewBlocks(gateway.url, 2)
      for (const hours of [1, -2, 0]) {
        const seen = all.map((one) => waitForLog(one, /the wall clock jumped by/))
        writeFileSync(file, String(hours * HOUR_MS))
        await Promise.all(seen)
        const before = Number(await result(gateway.url, 'eth_blockNumber'))
        await waitForNewBlocks(gateway.url, 4)
        if (Number(await result(gateway.url, 'eth_blockNumber')) < before)
          throw new Error('the head moved backwards')
      }
      const ended = all.find((one) => !one.isRunning)
      if (ended !== undefined) throw new Error(`drover ${ended.args[0]} exited: ${ended.log.slice(-300)}`)
    } finally {
      delete process.env['CHAOS_CLOCK_FILE']
      delete process.env['NODE_OPTIONS']
      for (const one of all) {
        await one.stop()
        await one.start()
      }
    }
  },
}

/** Sends transactions with large calldata, so that the stores grow. */
function bigTraffic({ anvil }: Rig): NodeJS.Timeout {
  const [, from, to] = DEV_ACCOUNTS
  const data = `0x${'ab'.repeat(BIG_DATA_BYTES)}`
  return setInterval(() => {
    void rpcCall(anvil.http, 'eth_sendTransaction', [{ from, to, data, gas: '0x500000' }]).catch(() => {})
  }, 200)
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

/** Checks that none of the processes exits and that the gateway still responds. */
async function assertSurvives({ cluster }: Rig, processes: readonly DroverProcess[]): Promise<void> {
  await result(cluster.gateway.url, 'eth_getBalance', [DEV_ACCOUNTS[0], 'latest'])
  await sleep(SURVIVAL_MS)
  await result(cluster.gateway.url, 'eth_getBalance', [DEV_ACCOUNTS[0], 'latest'])
  for (const process of processes)
    if (!process.isRunning) throw new Error(`drover ${process.args[0]} exited: ${process.log.slice(-500)}`)
}

function lastSegment(dir: string): string {
  const name = readdirSync(join(dir, 'feed'))
    .filter((file) => file.endsWith('.log'))
    .sort()
    .at(-1)
  if (name === undefined) throw new Error('the feed has no segment')
  return join(dir, 'feed', name)
}
