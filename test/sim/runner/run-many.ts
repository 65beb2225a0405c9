/**
 * Runs a range of seeds, and prints progress, each failure with the command that replays it, and a summary.
 */
import { SCENARIOS, type ScenarioName } from '#sim/fault/probabilities.ts'
import { defaultOptions, type ScenarioOptions } from '#sim/scenario/options.ts'
import { createRunners, type SeedReport } from './seed-runners.ts'

export interface ManyOptions {
  readonly from: number
  readonly count: number
  /** No further seed starts after this time. */
  readonly seconds: number
  readonly jobs: number
  /** If true, the seeds rotate through the scenarios in `ALL` instead of using the one in the options. */
  readonly isAll: boolean
  readonly untilFailure: boolean
}

const PROGRESS_MS = 60_000
export const SLOW_SCENARIOS: readonly ScenarioName[] = [
  'deep-reorgs',
  'maintenance',
  'paused-masters',
  'faulty-replicas',
  'dropped-blocks',
  'replica-outage',
  'stalls',
  'throttled',
  'local-proving',
  'unknown-forks',
  'gaps',
  'dishonest-master',
  'gateways',
  'zones',
  'hosts',
  'status',
  'power',
]
/** The scenarios of `all`. Their seeds take about equally long. */
const ALL = SCENARIOS.filter((name) => !SLOW_SCENARIOS.includes(name))

/** Runs the seeds, and returns true if none failed and the run was not interrupted. */
export async function runMany(many: ManyOptions, options: ScenarioOptions): Promise<boolean> {
  const { from, count } = many
  const startedMs = performance.now()
  const deadlineMs = startedMs + 1_000 * many.seconds
  const failed: string[] = []
  const running = new Set<number>()
  let started = 0
  let done = 0
  let responses = 0
  let onDemandReads = 0
  let localBlocks = 0
  let maintenances = 0
  let cpuMicros = 0
  let framesWithoutRules = 0
  let healedGaps = 0
  let reportedMs = startedMs
  let isStopped = false
  process.once('SIGINT', () => (isStopped = true)).once('SIGTERM', () => (isStopped = true))
  const optionsOf = (seed: number): ScenarioOptions =>
    many.isAll ? { ...options, scenario: ALL[seed % ALL.length] as ScenarioName } : options
  /** Returns the command that resumes the run from the first unfinished seed. */
  const resumeCommand = (): string => {
    const next = Math.min(from + started, ...running)
    return `npm run sim -- --seeds ${from + count - next} --from ${next}${many.isAll ? ' --scenario all' : ''}${flags(options)}${many.jobs > 1 ? ` --jobs ${many.jobs}` : ''}`
  }
  const onReport = (report: SeedReport): void => {
    done++
    responses += report.responses
    onDemandReads += report.onDemandReads
    localBlocks += report.localBlocks
    framesWithoutRules += report.framesWithoutRules
    healedGaps += report.healedGaps
    maintenances += report.maintenances
    cpuMicros += report.cpuMicros
    if (performance.now() - reportedMs >= PROGRESS_MS) {
      reportedMs = performance.now()
      const rate = (done * 1_000) / (reportedMs - startedMs)
      const left = Math.min((count - done) / rate, (deadlineMs - reportedMs) / 1_000) / 60
      console.log(
        `${done} of ${count} seeds, ${failed.length} failed, ${rate.toFixed(1)} a second, ${left.toFixed(0)} min left; continue with: ${resumeCommand()}`,
      )
    }
    if (report.failure === undefined) return
    const own = optionsOf(report.seed)
    failed.push(`${own.scenario} ${report.seed}`)
    console.log(report.failure.join('\n'))
    console.log(`seed ${report.seed} failed. Replay it: npm run sim -- --seed ${report.seed}${flags(own)}\n`)
    if (many.untilFailure) isStopped = true
  }
  const runners = createRunners(Math.min(many.jobs, count))
  await Promise.all(
    runners.map(async (runner) => {
      while (started < count && !isStopped) {
        const seed = from + started++
        running.add(seed)
        const report = await runner.run({ seed, options: optionsOf(seed) })
        running.delete(seed)
        onReport(report)
        if (performance.now() >= deadlineMs) break
      }
      runner.close()
    }),
  )
  console.log(
    `${done} seeds from ${from}, ${failed.length} failed, ${responses} answers checked, ${maintenances > 0 ? `${maintenances} maintenances, ` : ''}${onDemandReads > 0 ? `${onDemandReads} cold reads, ` : ''}${localBlocks > 0 ? `${localBlocks} blocks proven locally, ` : ''}${framesWithoutRules > 0 ? `${framesWithoutRules} frames without rules, ` : ''}${healedGaps > 0 ? `${healedGaps} gaps healed, ` : ''}${((performance.now() - startedMs) / 1_000).toFixed(1)} s, ${(cpuMicros / 1_000 / Math.max(1, done)).toFixed(1)} ms of CPU a seed, in ${many.isAll ? ALL.join(', ') : options.scenario}`,
  )
  if (failed.length > 0) console.log(`failed: ${failed.join(', ')}`)
  if (isStopped && !many.untilFailure) console.log(`stopped early; the rest: ${resumeCommand()}`)
  return failed.length === 0 && !isStopped
}

/** Formats the options that differ from the defaults as flags for a replay command. */
function flags(options: ScenarioOptions): string {
  return Object.entries(options)
    .filter(([name, value]) => value !== defaultOptions[name as keyof ScenarioOptions])
    .map(([name, value]) => ` --${name.replace(/[A-Z]/g, (capital) => `-${capital.toLowerCase()}`)} ${value}`)
    .join('')
}
