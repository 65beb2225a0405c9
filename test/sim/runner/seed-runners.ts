/**
 * Runs seeds in parallel. Each runner executes one seed at a time; a single runner uses this process, and
 * several use one child process each. A seed gives the same result on any runner, because runs share only
 * immutable blocks.
 */
import { type ChildProcess, fork } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import type { ScenarioOptions } from '#sim/scenario/options.ts'
import type { SeedRun } from '#sim/scenario/run-seed.ts'
import { createRunOne } from './in-process.ts'

export interface SeedJob {
  readonly seed: number
  readonly options: ScenarioOptions
}

/** Summary of one seed's run. */
export interface SeedReport
  extends Pick<
    SeedRun,
    | 'seed'
    | 'responses'
    | 'onDemandReads'
    | 'localBlocks'
    | 'framesWithoutRules'
    | 'healedGaps'
    | 'maintenances'
  > {
  /** The end of the trace after a violation; otherwise undefined. */
  readonly failure: readonly string[] | undefined
  /** CPU time used by the runner's process since its previous report, in microseconds. */
  readonly cpuMicros: number
}

export interface SeedRunner {
  /** Runs a seed. Call it again only after the promise has settled. */
  run(job: SeedJob): Promise<SeedReport>
  close(): void
}

const LINES_SHOWN = 40
const WORKER = fileURLToPath(new URL('./worker.ts', import.meta.url))

export function createRunners(count: number): SeedRunner[] {
  return count === 1 ? [createLocalRunner()] : Array.from({ length: count }, createForkedRunner)
}

/** Creates a runner that executes seeds in this process. */
export function createLocalRunner(): SeedRunner {
  const runOne = createRunOne()
  let before = process.cpuUsage()
  return {
    async run({ seed, options }) {
      const {
        responses,
        onDemandReads,
        localBlocks,
        framesWithoutRules,
        healedGaps,
        maintenances,
        violation,
        trace,
      } = await runOne(seed, options, 'short')
      const now = process.cpuUsage()
      const cpuMicros = now.user + now.system - before.user - before.system
      before = now
      const failure = violation === undefined ? undefined : trace.slice(-LINES_SHOWN)
      return {
        seed,
        responses,
        onDemandReads,
        localBlocks,
        framesWithoutRules,
        healedGaps,
        maintenances,
        failure,
        cpuMicros,
      }
    },
    close() {},
  }
}

function createForkedRunner(): SeedRunner {
  const child: ChildProcess = fork(WORKER, { serialization: 'advanced' })
  return {
    run(job) {
      const { promise, resolve, reject } = Promise.withResolvers<SeedReport>()
      const onMessage = (report: unknown): void => {
        child.off('exit', onExit)
        resolve(report as SeedReport)
      }
      const onExit = (code: number | null): void =>
        reject(
          new Error(`the worker for seed ${job.seed} of ${job.options.scenario} exited with code ${code}`),
        )
      child.once('message', onMessage).once('exit', onExit)
      child.send(job)
      return promise
    },
    close: () => child.disconnect(),
  }
}
