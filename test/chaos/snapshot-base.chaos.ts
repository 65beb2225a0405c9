/** Chaos scenario: the long run of the differential random walk in test/e2e/snapshot/layered-store-walk.ts. */
import { messageOf } from '#lib/fault.ts'
import { walkLayeredStore } from '#test/e2e/snapshot/layered-store-walk.ts'
import { integerFlag } from '#tools/flags.ts'
import type { ChaosScenario } from './chaos.ts'

export const scenario: ChaosScenario = {
  name: 'snapshot-base',
  summary:
    'a local layer over snapshots must equal a flat store through random blocks, reorgs, rebases and sweeps',
  flags: ['seeds'],
  async run({ quick, flags, log }) {
    const seeds = integerFlag(flags, 'seeds', quick ? 50 : 1_000)
    const [violations, counts]: [string[], Record<string, number>] = [[], {}]
    for (let seed = 1; seed <= seeds; seed++) {
      const done = await walkLayeredStore(seed, 1_000).catch(
        (error: unknown) => void violations.push(`seed ${seed}: ${messageOf(error)}`),
      )
      for (const [name, count] of Object.entries(done ?? {})) counts[name] = (counts[name] ?? 0) + count
      if (seed % 100 === 0) log(`${seed} seeds`)
    }
    return { verdict: `${seeds} seeds of 1,000 operations`, violations, counts }
  },
}
