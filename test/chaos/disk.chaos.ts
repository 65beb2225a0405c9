/**
 * Chaos scenario: full, failing and corrupted disks, and wall-clock jumps. Each case must produce a clear
 * error with a code. Processes that can still serve must keep serving, and all must recover once the cause is
 * removed. At the end no data may be lost or duplicated. Only `Date` jumps, because Drover measures time with
 * the monotonic clock.
 */
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { DEV_ACCOUNTS } from '#cli/dev/genesis.ts'
import { messageOf } from '#lib/fault.ts'
import { eachBlockOnce, exactReplicas, grows, likeFromScratch } from '#test/e2e/cluster/judge.ts'
import type { DroverProcess } from '#test/support/drover-process.ts'
import { answer, result } from '#test/support/json-rpc.ts'
import { anvilPath } from '#test/support/needs.ts'
import { waitFor } from '#test/support/wait.ts'
import type { Fire } from './chaos.ts'
import { openRig, type Rig } from './rig.ts'
import { limitFileSize, mountSmallDisk, type SmallDisk, smallDisksMissing } from '#test/support/small-disk.ts'

const SEEN_MS = 60_000
/** Long enough for a process to exit if it cannot survive the fault. */
const STAND_MS = 3_000
const HOUR_MS = 3_600_000
const BIG_DATA_BYTES = 60_000

interface Scene {
  readonly rig: Rig
  readonly disks: { readonly feed: SmallDisk; readonly m1: SmallDisk; readonly r1: SmallDisk }
}

export const fire: Fire = {
  name: 'disk',
  summary: 'full disks on feed host, master and replica; a failing disk; a flipped bit; wall-clock jumps',
  flags: ['only'],
  missing: () => (anvilPath() === undefined ? 'anvil has no package for this platform' : smallDisksMissing()),
  async run({ say, flags }) {
    const mounts: SmallDisk[] = []
    const mount = (dir: string, megabytes: number): SmallDisk => {
      const disk = mountSmallDisk(dir, megabytes)
      mounts.push(disk)
      return disk
    }
    let disks: Scene['disks'] | undefined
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
      const scene = { rig, disks: disks as Scene['disks'] }
      for (const [name, play] of Object.entries(scenes)) {
        if (flags['only'] !== undefined && flags['only'] !== name) continue
        try {
          const startedMs = performance.now()
          await play(scene)
          await grows(rig.cluster.gateway.url, 2)
          passed++
          say(`${name}: passed (${Math.round((performance.now() - startedMs) / 1_000)} s)`)
        } catch (thrown) {
          violations.push(`${name}: ${messageOf(thrown)}`)
          say(`${name}: ${messageOf(thrown)}`)
          for (const disk of mounts) disk.empty() // otherwise all later cases would fail too
        }
      }
      await rig.quiet()
      for (const check of [
        () => exactReplicas(rig.cluster, rig.anvil),
        () => eachBlockOnce(rig.cluster),
        () => likeFromScratch(rig.cluster, rig.genesisFile),
      ])
        await check().catch((thrown: unknown) => violations.push(messageOf(thrown).slice(0, 1_000)))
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

const scenes: Readonly<Record<string, (scene: Scene) => Promise<void>>> = {
  'feed-full': async ({ rig, disks }) => {
    const { feed, master, gateway } = rig.cluster
    disks.feed.fill()
    await said(feed, /no space left for .*feed/)
    await stands(rig, [feed, master, gateway.process])
    disks.feed.empty()
  },
  'feed-failing': async ({ rig }) => {
    const { feed, master, gateway, dir } = { ...rig.cluster, dir: rig.dir }
    limitFileSize(feed.pid as number, statSync(lastSegment(dir)).size)
    await said(feed, /disk I\/O failed on .*EFBIG/)
    await stands(rig, [feed, master, gateway.process])
    limitFileSize(feed.pid as number, undefined)
  },
  'replica-full': async ({ rig, disks }) => {
    const [first] = rig.cluster.replicas
    if (first === undefined) throw new Error('the cluster has no replica')
    const big = bigTraffic(rig)
    try {
      disks.r1.fill()
      await said(first.process, /the disk is full: block writes are paused/)
      const stuckAt = Number(await result(first.url, 'eth_blockNumber'))
      await grows(rig.cluster.gateway.url, 2)
      if (Number(await result(first.url, 'eth_getTransactionCount', [DEV_ACCOUNTS[0], 'latest'])) === 0)
        throw new Error('the replica does not serve its stored blocks')
      disks.r1.empty()
      await waitFor('the replica to resume', SEEN_MS, async () =>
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
      await said(master, /store\/disk-low|no room for/)
      await stands(rig, [master, gateway.process, feed])
      disks.m1.empty()
      await grows(gateway.url, 2)
    } finally {
      clearInterval(big)
    }
  },
  'flipped-bit': async ({ rig }) => {
    const { feed } = rig.cluster
    await feed.stop()
    const file = lastSegment(rig.dir)
    const whole = readFileSync(file)
    const flipped = Buffer.from(whole)
    const at = Math.floor(whole.length / 2)
    flipped[at] = (flipped[at] as number) ^ 1
    writeFileSync(file, flipped)
    const refused = await feed.start().then(
      () => 'it started',
      (thrown: unknown) => messageOf(thrown),
    )
    if (!/damaged at byte \d+.*feed\/damaged/s.test(refused))
      throw new Error(`no clear error: ${refused.slice(-300)}`)
    if (!readFileSync(file).equals(flipped)) throw new Error('the feed host modified a corrupt segment')
    writeFileSync(file, whole)
    await feed.start()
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
      await grows(gateway.url, 2)
      for (const hours of [1, -2, 0]) {
        const seen = all.map((one) => said(one, /the wall clock jumped by/))
        writeFileSync(file, String(hours * HOUR_MS))
        await Promise.all(seen)
        const before = Number(await result(gateway.url, 'eth_blockNumber'))
        await grows(gateway.url, 4)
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
    void answer(anvil.http, 'eth_sendTransaction', [{ from, to, data, gas: '0x500000' }]).catch(() => {})
  }, 200)
}

/** Waits for a new log line of the process that matches `what`. */
async function said(process: DroverProcess, what: RegExp): Promise<void> {
  const before = process.log.length
  const isSaid = (): boolean => what.test(process.log.slice(Math.min(before, process.log.length - 1)))
  await waitFor(
    `drover ${process.args[0]} to log ${what}`,
    SEEN_MS,
    () => isSaid() || !process.isRunning || undefined,
  )
  if (!process.isRunning)
    throw new Error(`drover ${process.args[0]} exited (${process.ending}): ${process.log.slice(-500)}`)
}

/** Checks that none of the processes exits and that the gateway still responds. */
async function stands({ cluster }: Rig, processes: readonly DroverProcess[]): Promise<void> {
  await result(cluster.gateway.url, 'eth_getBalance', [DEV_ACCOUNTS[0], 'latest'])
  await sleep(STAND_MS)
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
