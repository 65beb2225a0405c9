/** Chaos scenario: the long run of the differential random walk in test/e2e/snapshot/base-and-top.ts. */
import { messageOf } from '#lib/fault.ts'
import { walkBaseAndTop } from '#test/e2e/snapshot/base-and-top.ts'
import { wholeFlag } from '#tools/flags.ts'
import type { Fire } from './chaos.ts'

export const fire: Fire = {
  name: 'snapshot-base',
  summary:
    'a local layer over snapshots must equal a flat store through random blocks, reorgs, rebases and sweeps',
  flags: ['seeds'],
  async run({ quick, flags, say }) {
    const seeds = wholeFlag(flags, 'seeds', quick ? 50 : 1_000)
    const [violations, counts]: [string[], Record<string, number>] = [[], {}]
    for (let seed = 1; seed <= seeds; seed++) {
      const done = await walkBaseAndTop(seed, 1_000).catch(
        (thrown: unknown) => void violations.push(`seed ${seed}: ${messageOf(thrown)}`),
      )
      for (const [name, count] of Object.entries(done ?? {})) counts[name] = (counts[name] ?? 0) + count
      if (seed % 100 === 0) say(`${seed} seeds`)
    }
    return { verdict: `${seeds} seeds of 1,000 operations`, violations, counts }
  },
}
