/** `npm run sim -- --scenario control`: seeds of the control store, in each of its worlds or in one (`control-etcd`). */
import { CONTROL_WORLDS, runControlSeed } from '#sim/control/run-seed.ts'
import { refuse } from '#tools/flags.ts'
import { hostHere } from './run-here.ts'

const TRACE_LINES = 30
const PROGRESS_SEEDS = 500

/** Stops at the first failure. Returns whether all seeds were clean. */
export async function runControl(
  scenario: string,
  { from, seeds, verbosity }: { from: number; seeds: number; verbosity: 'short' | 'full' },
): Promise<boolean> {
  const all = Object.keys(CONTROL_WORLDS) as (keyof typeof CONTROL_WORLDS)[]
  const names = all.filter((name) => scenario === 'control' || scenario === `control-${name}`)
  if (names.length === 0)
    refuse('sim', `--scenario is one of control, control-${all.join(', control-')}, not ${scenario}`)
  const host = hostHere()
  const sums = new Map(names.map((name) => [name, new Map<string, number>()]))
  Error.stackTraceLimit = verbosity === 'full' ? 10 : 0
  for (let seed = from; seed < from + seeds; seed++) {
    for (const [name, sum] of sums) {
      const { world, counts } = await runControlSeed(seed, name, { host, verbosity })
      for (const [what, count] of Object.entries(counts)) sum.set(what, (sum.get(what) ?? 0) + count)
      if (verbosity === 'full') console.log(world.trace.lines().join('\n'))
      if (world.violation() === undefined) continue
      if (verbosity === 'short') console.log(world.trace.lines().slice(-TRACE_LINES).join('\n'))
      console.log(`seed ${seed} failed: npm run sim -- --scenario control-${name} --seed ${seed}`)
      return false
    }
    if (seed % PROGRESS_SEEDS === 0) console.log(`clean up to seed ${seed}`)
  }
  for (const [name, sum] of sums)
    console.log(`${name}: ${[...sum].map(([what, count]) => `${count} ${what}`).join(', ')}`)
  const { user, system } = process.cpuUsage()
  console.log(`${seeds} seeds of ${scenario} are clean (${Math.round((user + system) / 1e6)} s of CPU)`)
  return true
}
