/** Measures what a block costs each role, beside geth's import of the same block. */
import type { BenchRow } from '#test/bench/bench.ts'
import { pidOf } from '#test/bench/workload/deployment.ts'
import { watchMemory } from '#test/bench/workload/meter.ts'
import type { Profile } from './profiles.ts'
import { type Plan, Rig, ROLES, type Sample } from './rig.ts'

/** The same blocks serve both profiles. The warm-up lets V8 compile the master's hot code. */
const LARGE_BLOCKS = {
  'warm-up': { blocks: 16, transactions: 250 },
  large: { blocks: 4, transactions: 2_000 },
}
const LOG_BLOCK = { blocks: 1, logs: 150_000 }

export interface Measured {
  readonly rows: readonly BenchRow[]
  /** Of several values for one figure, the highest counts. */
  readonly figures?: Readonly<Record<string, number>>
  readonly violations?: readonly string[]
}

/** Measures blocks of 2,000 transactions. */
export async function measureLargeBlocks(profile: Profile, plan: Plan): Promise<Measured> {
  await using stack = new AsyncDisposableStack()
  const rig = await Rig.start({ profile, script: LARGE_BLOCKS }, plan, stack)
  await rig.follow('warm-up')

  const row = await measurePhase(rig, 'large', profile)
  const perImport = (field: string): number => Number(row[field]) / Number(row['importMs'])
  return { rows: [row], figures: { [profile.path]: perImport('busiestMs'), master: perImport('masterMs') } }
}

/** Measures the master's peak memory for a block of 150,000 logs, and for the usual blocks before it. */
export async function measureLogBlock(profile: Profile, plan: Plan): Promise<Measured> {
  const usual = { blocks: 8, transactions: profile.usual }
  const script = { 'warm-up': usual, usual, 'log block': LOG_BLOCK }
  await using stack = new AsyncDisposableStack()
  const rig = await Rig.start({ profile, script }, plan, stack)
  await rig.follow('warm-up')

  const before = await measurePhase(rig, 'usual', profile)
  const row = await measurePhase(rig, 'log block', profile)
  const ratio = Number(row['masterPeakMb']) / Number(before['masterPeakMb'])
  return { rows: [{ ...before, what: 'before the log block' }, row], figures: { log_block: ratio } }
}

/** Follows a phase, and returns the mean costs of its blocks. */
export async function measurePhase<Name extends string>(
  rig: Rig<Name>,
  name: Name,
  profile: Profile,
): Promise<BenchRow> {
  const frameBytes = await rig.frameBytes()
  using memory = watchMemory([pidOf(rig.members.master)])
  const samples = await rig.follow(name)

  const mean = (figure: (sample: Sample) => number): number => meanOf(samples, figure)
  return {
    what: name,
    server: profile.name,
    transactions: mean(({ transactions }) => transactions),
    mgas: mean(({ gas }) => gas / 1e6),
    importMs: mean(({ importMs }) => importMs),
    ...Object.fromEntries(ROLES.map((role) => [`${role}Ms`, mean(({ rolesMs }) => rolesMs[role])])),
    busiestMs: mean(({ busiest }) => busiest.ms),
    busiest: [...new Set(samples.map(({ busiest }) => busiest.name))].join(', '),
    masterPeakMb: memory.peakMb(),
    frameKb: ((await rig.frameBytes()) - frameBytes) / samples.length / 1e3,
  }
}

export function meanOf(samples: readonly Sample[], figure: (sample: Sample) => number): number {
  return samples.reduce((sum, sample) => sum + figure(sample), 0) / samples.length
}
