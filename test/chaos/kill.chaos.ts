/**
 * Chaos scenario: sends SIGKILL to each process, including the execution client, at random moments under
 * load. The cluster must recover by itself each time. At the end every block must be on the feed exactly
 * once, and each table of the replicas must equal that of a replica built from scratch.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '#lib/fault.ts'
import { Hammer } from '#test/e2e/cluster/hammer.ts'
import { eachBlockOnce, exactReplicas, grows, likeFromScratch } from '#test/e2e/cluster/judge.ts'
import type { DroverProcess } from '#test/support/drover-process.ts'
import { anvilPath } from '#test/support/needs.ts'
import { wholeFlag } from '#tools/flags.ts'
import { type Fire, type FireOptions, type FireReport } from './chaos.ts'
import { openRig, type Rig } from './rig.ts'

const BLOCK_TIME_MS = 200
const HAMMERS = 4
/** Longest pause between a recovery and the next kill. */
const PAUSE_MS_MAX = 600

export const fire: Fire = {
  name: 'kill',
  summary:
    'SIGKILL of replica, master, gateway, feed host and execution client at random moments under load (--times N each)',
  flags: ['times'],
  checkFlags: parseFlags,
  missing: () => (anvilPath() === undefined ? 'anvil has no package for this platform' : undefined),
  async run({ quick, flags, say }) {
    const { times } = parseFlags({ quick, flags })
    const rig = await openRig({ blockTimeMs: BLOCK_TIME_MS })
    const hammers = Array.from({ length: HAMMERS }, () => new Hammer(rig.cluster.gateway.url))
    const violations: string[] = []
    let kills = 0
    try {
      const { gateway, replicas, master, feed } = rig.cluster
      const victims: readonly (readonly [string, () => Promise<void>])[] = [
        ['replica', () => killed(replicas[kills % replicas.length]?.process ?? gateway.process)],
        ['master', () => killed(master)],
        ['gateway', () => killed(gateway.process)],
        ['feed host', () => killed(feed)],
        ['client', () => restarted(rig)],
      ]
      for (let round = 0; round < times; round++) {
        for (const [name, kill] of victims) {
          await sleep(Math.random() * PAUSE_MS_MAX)
          await kill()
          kills++
          await attempt(violations, `after kill ${kills} (${name})`, () => grows(gateway.url, 2))
        }
        say(`round ${round + 1} of ${times}: ${kills} kills, ${violations.length} violations`)
        if (violations.length > 0) break // each later kill would wait for a minute in vain
      }
      return await judge(rig, hammers, violations, kills)
    } finally {
      await Promise.all(hammers.map((hammer) => hammer.stop()))
      await rig.close()
    }
  },
}

async function judge(
  rig: Rig,
  hammers: readonly Hammer[],
  violations: string[],
  kills: number,
): Promise<FireReport> {
  await Promise.all(hammers.map((hammer) => hammer.stop()))
  await rig.quiet()
  violations.push(...hammers.flatMap(({ wrongs }) => wrongs))
  await attempt(violations, 'replicas and client', () => exactReplicas(rig.cluster, rig.anvil))
  await attempt(violations, 'the feed', () => eachBlockOnce(rig.cluster))
  await attempt(violations, 'a store from scratch', () => likeFromScratch(rig.cluster, rig.genesisFile))
  const answers = hammers.reduce((sum, hammer) => sum + hammer.answers, 0)
  if (answers < 100) violations.push(`only ${answers} responses: the load was too low`)
  const blocks = Math.max(...hammers.map(({ highest }) => highest))
  return {
    verdict: `${kills} kills under load over ${blocks} blocks; nothing lost or duplicated, stores equal a fresh one`,
    violations,
    counts: { kills, blocks, answers },
  }
}

async function killed(process: DroverProcess): Promise<void> {
  await process.kill('SIGKILL')
  await process.start()
}

/**
 * Kills and restarts anvil. It keeps its chain only in memory, so no block may be mined between the state
 * dump and the kill; the new process loads the dump. The master is paused until then, or it would follow the
 * empty anvil back to block 0.
 */
async function restarted({ anvil, miner, cluster: { master } }: Rig): Promise<void> {
  await miner.stop()
  const state = await anvil.rpc('anvil_dumpState', true)
  await anvil.stop()
  master.signal('SIGSTOP')
  await anvil.start()
  await anvil.rpc('anvil_loadState', state)
  master.signal('SIGCONT')
  miner.start()
}

async function attempt(violations: string[], what: string, check: () => Promise<void>): Promise<void> {
  try {
    await check()
  } catch (thrown) {
    violations.push(`${what}: ${messageOf(thrown).slice(0, 1_000)}`)
  }
}

function parseFlags({ quick, flags }: Pick<FireOptions, 'quick' | 'flags'>) {
  return {
    times: wholeFlag(flags, 'times', quick ? 1 : 25),
  } as const
}
