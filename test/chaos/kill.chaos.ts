/**
 * Chaos scenario: sends SIGKILL to each process, including the execution client, at random moments under
 * load. The cluster must recover by itself each time. At the end every block must be on the feed exactly
 * once, and each table of the replicas must equal that of a replica built from scratch.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '#lib/fault.ts'
import { ConsistencyProbe } from '#test/e2e/cluster/consistency-probe.ts'
import {
  assertEachBlockOnce,
  assertReplicasMatchClient,
  waitForNewBlocks,
  assertStoresMatchFreshReplica,
} from '#test/e2e/cluster/assertions.ts'
import type { DroverProcess } from '#test/support/drover-process.ts'
import { anvilPath } from '#test/support/prerequisites.ts'
import { integerFlag } from '#tools/flags.ts'
import { type ChaosScenario, type ChaosOptions, type ChaosReport } from './chaos.ts'
import { openRig, type Rig } from './rig.ts'

const BLOCK_TIME_MS = 200
const PROBES = 4
/** Longest pause between a recovery and the next kill. */
const PAUSE_MS_MAX = 600

export const scenario: ChaosScenario = {
  name: 'kill',
  summary:
    'SIGKILL of replica, master, gateway, feed host and execution client at random moments under load (--times N each)',
  flags: ['times'],
  checkFlags: parseFlags,
  missing: () => (anvilPath() === undefined ? 'anvil has no package for this platform' : undefined),
  async run({ quick, flags, log }) {
    const { times } = parseFlags({ quick, flags })
    const rig = await openRig({ blockTimeMs: BLOCK_TIME_MS })
    const probes = Array.from({ length: PROBES }, () => new ConsistencyProbe(rig.cluster.gateway.url))
    const violations: string[] = []
    let kills = 0
    try {
      const { gateway, replicas, master, feed } = rig.cluster
      const victims: readonly (readonly [string, () => Promise<void>])[] = [
        ['replica', () => killAndRestart(replicas[kills % replicas.length]?.process ?? gateway.process)],
        ['master', () => killAndRestart(master)],
        ['gateway', () => killAndRestart(gateway.process)],
        ['feed host', () => killAndRestart(feed)],
        ['client', () => restartAnvil(rig)],
      ]
      for (let round = 0; round < times; round++) {
        for (const [name, kill] of victims) {
          await sleep(Math.random() * PAUSE_MS_MAX)
          await kill()
          kills++
          await attempt(violations, `after kill ${kills} (${name})`, () => waitForNewBlocks(gateway.url, 2))
        }
        log(`round ${round + 1} of ${times}: ${kills} kills, ${violations.length} violations`)
        if (violations.length > 0) break // each later kill would wait for a minute in vain
      }
      return await verify(rig, probes, violations, kills)
    } finally {
      await Promise.all(probes.map((hammer) => hammer.stop()))
      await rig.close()
    }
  },
}

async function verify(
  rig: Rig,
  probes: readonly ConsistencyProbe[],
  violations: string[],
  kills: number,
): Promise<ChaosReport> {
  await Promise.all(probes.map((hammer) => hammer.stop()))
  await rig.quiet()
  violations.push(...probes.flatMap(({ violations }) => violations))
  await attempt(violations, 'replicas and client', () => assertReplicasMatchClient(rig.cluster, rig.anvil))
  await attempt(violations, 'the feed', () => assertEachBlockOnce(rig.cluster))
  await attempt(violations, 'a store from scratch', () =>
    assertStoresMatchFreshReplica(rig.cluster, rig.genesisFile),
  )
  const answers = probes.reduce((sum, hammer) => sum + hammer.responses, 0)
  if (answers < 100) violations.push(`only ${answers} responses: the load was too low`)
  const blocks = Math.max(...probes.map(({ highest }) => highest))
  return {
    verdict: `${kills} kills under load over ${blocks} blocks; nothing lost or duplicated, stores equal a fresh one`,
    violations,
    counts: { kills, blocks, answers },
  }
}

async function killAndRestart(process: DroverProcess): Promise<void> {
  await process.kill('SIGKILL')
  await process.start()
}

/**
 * Kills and restarts anvil. It keeps its chain only in memory, so no block may be mined between the state
 * dump and the kill; the new process loads the dump. The master is paused until then, or it would follow the
 * empty anvil back to block 0.
 */
async function restartAnvil({ anvil, miner, cluster: { master } }: Rig): Promise<void> {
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
  } catch (error) {
    violations.push(`${what}: ${messageOf(error).slice(0, 1_000)}`)
  }
}

function parseFlags({ quick, flags }: Pick<ChaosOptions, 'quick' | 'flags'>) {
  return {
    times: integerFlag(flags, 'times', quick ? 1 : 25),
  } as const
}
