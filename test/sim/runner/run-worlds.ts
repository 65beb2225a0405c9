/**
 * Runs the control store, head switch and history simulations of `npm run sim`. Each has several setups ("worlds"); a
 * scenario name selects all of them (`control`) or one (`control-etcd`). The exhaustive head switch search
 * uses no randomness: its seed is the number of the search to run.
 */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { CONTROL_WORLDS } from '#sim/control/run-seed.ts'
import { SEARCHES } from '#sim/head-switch/explore.ts'
import { HEAD_SWITCH_WORLDS } from '#sim/head-switch/worlds.ts'
import { HISTORY_WORLDS } from '#test/sim/history/worlds.ts'
import type { Driver } from '#sim/scenario/run-seed.ts'
import { createWorld, type World } from '#sim/world/world.ts'
import { exitWithError } from '#tools/lib/flags.ts'
import { createDriver } from './in-process.ts'

const TRACE_LINES = 30
const PROGRESS_SEEDS = 500

interface Seeds {
  readonly from: number
  readonly seeds: number
  /** No further seed starts after this time. */
  readonly seconds?: number
}

type RunWorld = (world: World, drive: Driver) => Promise<Readonly<Record<string, number>>>

const SUBJECTS: Record<string, Record<string, RunWorld>> = {
  control: CONTROL_WORLDS,
  'head-switch': HEAD_SWITCH_WORLDS,
  history: HISTORY_WORLDS,
}

/** Runs the seeds in order and stops at the first failure. Returns true if all of them passed. */
export async function runWorlds(
  scenario: string,
  { from, seeds, seconds = Infinity, verbosity }: Seeds & { readonly verbosity: 'short' | 'full' },
): Promise<boolean> {
  if (scenario === 'head-switch-search') return SEARCHES.slice(from - 1, from - 1 + seeds).every(runSearch)
  const subject = Object.keys(SUBJECTS).find((name) => scenario.startsWith(name)) as string
  const worlds = SUBJECTS[subject] ?? {}
  const all = Object.keys(worlds)
  const names = all.filter((name) => scenario === subject || scenario === `${subject}-${name}`)
  if (names.length === 0)
    exitWithError(
      'sim',
      `--scenario: expected one of ${[subject, ...all].join(`, ${subject}-`)}, got ${scenario}`,
    )
  const drive = createDriver()
  const sums = new Map(names.map((name) => [name, new Map<string, number>()]))
  Error.stackTraceLimit = verbosity === 'full' ? 10 : 0
  const deadlineMs = performance.now() + 1_000 * seconds
  let seed = from
  for (; seed < from + seeds && performance.now() < deadlineMs; seed++) {
    for (const [name, sum] of sums) {
      const world = createWorld(seed, verbosity)
      const counts = await worlds[name]?.(world, drive).catch((error: unknown) =>
        world.violate('bug', error instanceof Error ? String(error.stack) : String(error)),
      )
      for (const [what, count] of Object.entries(counts ?? {})) sum.set(what, (sum.get(what) ?? 0) + count)
      if (verbosity === 'full') console.log(world.trace.lines().join('\n'))
      if (world.violation() === undefined) continue
      if (verbosity === 'short') console.log(world.trace.lines().slice(-TRACE_LINES).join('\n'))
      console.log(`seed ${seed} failed: npm run sim -- --scenario ${subject}-${name} --seed ${seed}`)
      return false
    }
    if (seed % PROGRESS_SEEDS === 0) console.log(`clean up to seed ${seed}`)
  }
  for (const [name, sum] of sums)
    console.log(`${name}: ${[...sum].map(([what, count]) => `${count} ${what}`).join(', ')}`)
  const { user, system } = process.cpuUsage()
  console.log(`${seed - from} seeds of ${scenario} are clean (${Math.round((user + system) / 1e6)} s of CPU)`)
  return true
}

/** Splits the seeds across several processes, each of which prints its own result. */
export async function runWorldsInParallel(
  scenario: string,
  { from, seeds, seconds = Infinity, jobs }: Seeds & { readonly jobs: number },
): Promise<boolean> {
  const each = Math.ceil(seeds / jobs)
  const ends = Array.from({ length: Math.ceil(seeds / each) }, (_, job) => {
    const range = [`--from=${from + job * each}`, `--seeds=${Math.min(each, seeds - job * each)}`]
    return once(
      fork(new URL('../../../tools/sim.ts', import.meta.url), [
        `--scenario=${scenario}`,
        `--seconds=${seconds}`,
        ...range,
      ]),
      'exit',
    )
  })
  return (await Promise.all(ends)).every(([code]) => code === 0)
}

function runSearch([name, search]: (typeof SEARCHES)[number]): boolean {
  const world = createWorld(0, 'short')
  const { states } = search(world)
  const isClean = world.violation() === undefined
  console.log(isClean ? `${name}: all ${states} states are clean` : [name, ...world.trace.lines()].join('\n'))
  return isClean
}
