/**
 * Chaos scenario: many concurrent callers use one gateway while processes are killed and the chain reorgs.
 * The head must never move backwards, every batch must be read at one block, and every block that was served
 * must stay available.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '#lib/fault.ts'
import { ConsistencyProbe } from '#test/e2e/cluster/consistency-probe.ts'
import { waitForNewBlocks } from '#test/e2e/cluster/assertions.ts'
import { anvilPath } from '#test/support/prerequisites.ts'
import { numberFlag } from '#tools/flags.ts'
import type { ChaosScenario, ChaosOptions } from './chaos.ts'
import { openRig, type Rig } from './rig.ts'

const CALLER_COUNTS = [16, 256]
const REORG_DEPTH_MAX = 4

export const scenario: ChaosScenario = {
  name: 'clients',
  summary: '16 and 256 callers at one gateway under kills and reorgs (--seconds N for each level)',
  flags: ['seconds'],
  checkFlags: parseFlags,
  missing: () => (anvilPath() === undefined ? 'anvil has no package for this platform' : undefined),
  async run({ quick, flags, log }) {
    const { seconds } = parseFlags({ quick, flags })
    const violations: string[] = []
    const counts: Record<string, number> = { kills: 0, reorgs: 0 }
    for (const clients of CALLER_COUNTS) {
      const rig = await openRig({ blockTimeMs: 300 })
      const probes = Array.from({ length: clients }, () => new ConsistencyProbe(rig.cluster.gateway.url))
      try {
        await injectFaults(rig, seconds, counts, violations)
        await Promise.all(probes.map((hammer) => hammer.stop()))
        const responses = probes.reduce((sum, hammer) => sum + hammer.responses, 0)
        counts[`answers_${clients}`] = responses
        violations.push(
          ...probes.flatMap(({ violations }) => violations.map((wrong) => `${clients} callers: ${wrong}`)),
        )
        if (probes.some((hammer) => hammer.responses === 0))
          violations.push(`${clients} callers: one of them received no response`)
        log(`${clients} callers: ${responses} responses, ${violations.length} violations`)
      } finally {
        await Promise.all(probes.map((hammer) => hammer.stop()))
        await rig.close()
      }
    }
    return {
      verdict: `${counts['answers_16']} and ${counts['answers_256']} responses checked, ${counts['kills']} kills, ${counts['reorgs']} reorgs`,
      violations,
      counts: { seconds, ...counts },
    }
  },
}

/** Repeatedly kills a process or triggers a reorg, and waits each time until the cluster has recovered. */
async function injectFaults(
  rig: Rig,
  seconds: number,
  counts: Record<string, number>,
  violations: string[],
): Promise<void> {
  const { replicas, master, feed, gateway } = rig.cluster
  const victims = [...replicas.map(({ process }) => process), master, feed]
  const end = performance.now() + seconds * 1_000
  for (let turn = 0; performance.now() < end; turn++) {
    await sleep(200 + Math.random() * 800)
    try {
      if (turn % 2 === 0) {
        await rig.miner.reorg(1 + Math.floor(Math.random() * REORG_DEPTH_MAX))
        counts['reorgs'] = (counts['reorgs'] ?? 0) + 1
      } else {
        const victim = victims[(turn >> 1) % victims.length]
        await victim?.kill('SIGKILL')
        await victim?.start()
        counts['kills'] = (counts['kills'] ?? 0) + 1
      }
      await waitForNewBlocks(gateway.url, 2)
    } catch (error) {
      violations.push(`turn ${turn}: ${messageOf(error)}`)
    }
  }
}

function parseFlags({ quick, flags }: Pick<ChaosOptions, 'quick' | 'flags'>) {
  return {
    seconds: numberFlag(flags, 'seconds', quick ? 12 : 300),
  } as const
}
