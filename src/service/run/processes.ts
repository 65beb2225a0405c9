/**
 * Supervises the processes of a cluster file, for `drover run` and `drover dev`. Each is started as `drover
 * ROLE --config FILE --machine NAME`, followed by `-- replica` if a gateway runs one. It gets the last valid text of the file in an environment variable, so
 * no secret appears on a command line. The processes stop one after another, each before those that it
 * depends on. A change of the file replaces them one at a time (`rollout.ts`).
 *
 * Two of them are *scheduled jobs*, which are idle between their runs: `snapshot` takes snapshots, and
 * `retain` trims the feed behind them.
 */
import type { ChildProcess } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { requestDrain } from '#service/replica/drain-request.ts'
import { environmentName } from '#service/options/parse.ts'
import { type Child, superviseChild } from '#service/runtime/lifecycle/supervisor.ts'
import type { Logger } from '#base/io/logger.ts'
import { parseDuration } from '#base/lib/units.ts'
import { acceptedName } from '#service/cluster-file/accepted.ts'
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import type { Process } from '#service/cluster-file/processes.ts'
import { isOneHost } from '#service/cluster-file/topology.ts'
import { credentialVariables } from '#service/runtime/credentials/accepted-credentials.ts'
import type {
  JobReporterMethods,
  JobState,
  JobSupervisorMethods,
} from '#service/runtime/telemetry/failing-jobs.ts'
import { Channel, type NoMethods } from '#base/io/channel.ts'
import { filesOf } from '#service/runtime/credentials/kafka.ts'
import { fingerprintOf, mayFinishRun } from './changes.ts'
import { partsOf } from './combine.ts'
import { createObserver, replacementOf, type Watched } from './readiness.ts'
import {
  isSame,
  mayStop,
  type Observation,
  OTHER_ROLES_WAIT_MS,
  planRollout,
  type Started,
  type Step,
  stopRankOf,
} from './rollout.ts'

/** The entry file of every process. */
export const MAIN = fileURLToPath(new URL('../../cli/main.ts', import.meta.url))
/** Time for a process to stop after it has drained. A role kills itself sooner if its own shutdown hangs. */
const STOP_MS = 45_000
const JOBS = ['snapshot', 'retain'] as const
const WATCH_JOBS_EVERY_MS = 1_000
const POLL_READINESS_MS = 250

interface Settings {
  readonly log: Logger
  /** Further arguments of every process. */
  readonly args: readonly string[]
  /** Returns the variables that a process does not inherit. */
  withheldVariables?(process: Process): readonly string[]
  /** Called whenever a process has been added or removed. */
  onChange?(running: readonly Running[]): void
  /** Returns the handlers for the output and the exit of a process. */
  hooks(name: string): Pick<Parameters<typeof superviseChild>[2], 'onLine' | 'restart' | 'onExit'>
}

/** A supervised process. */
export interface Running extends Started {
  readonly process: Process
  readonly child: Child
  /** The readiness of each of its roles is polled by itself. */
  readonly watched: readonly Watched[]
  /** The text of the cluster file with which it restarts after a crash. A change leaves that of an outdated process. */
  fileText: string
  /** The state that a scheduled job has last reported. */
  job?: JobState
  /**
   * Set while a change waits for the job's current run to end. It starts the job's replacement, if there is
   * one.
   */
  startSuccessor?: (() => void) | undefined
}

/** The running processes. Changes take effect one at a time. */
export class Processes {
  readonly #settings: Settings

  /** The processes, in the order in which they stop. */
  #running: readonly Running[] = []
  /** The last change in the queue of `#enqueue`. */
  #changing: Promise<unknown> = Promise.resolve()
  #isClosed = false
  /** Counts the calls of `change` and `close`. Each call ends the rollout of the previous one. */
  #calls = 0
  /** When the last rollout took its last step. Undefined if it has not. */
  #finishedAtMs: number | undefined

  readonly #timer = setInterval(() => this.#watchJobs(), WATCH_JOBS_EVERY_MS).unref()

  constructor(settings: Settings) {
    this.#settings = settings
  }

  get running(): readonly Running[] {
    return this.#running
  }

  /**
   * Replaces the processes that differ from `wanted` one at a time, and starts those that are missing. Returns the names
   * of those that it started. A scheduled job finishes its run first, if the change allows that.
   *
   * It waits without a limit for a replacement that does not become ready, until `change` or `close` is called.
   * It then returns undefined.
   */
  change(wanted: readonly Process[], file: ClusterFile): Promise<string[] | undefined> {
    const call = ++this.#calls
    return this.#enqueue(async () => {
      const before = this.#running
      const isCurrent = ({ fingerprint }: Running): boolean =>
        wanted.some((one) => fingerprintOf(one) === fingerprint)
      for (const running of before) if (isCurrent(running)) running.fileText = file.text

      // Forget a rollout that finished a while ago, because a later failure says nothing about its changes.
      if (performance.now() - (this.#finishedAtMs ?? Infinity) > OTHER_ROLES_WAIT_MS)
        for (const watched of before.flatMap((running) => running.watched)) watched.replaces = undefined
      this.#finishedAtMs = undefined

      // Postpone the change for each job that is in the middle of a run and may finish it.
      for (const running of before) {
        running.startSuccessor = undefined
        const isPostponed =
          !isCurrent(running) && running.job?.isRunning && mayFinishRun(running.process, file)
        if (!isPostponed) continue

        const successors = wanted.filter((one) => isSame(one, running))
        running.startSuccessor = () => successors.map((one) => this.#start(one, file))
        this.#settings.log.info('the change applies after the current run', { job: running.child.name })
      }

      // Also replace each process that waits for its restart, so that it tries again at once.
      const postponed = before.filter(({ startSuccessor }) => startSuccessor !== undefined)
      const candidates = before
        .filter((running) => !postponed.includes(running))
        .map((running) => ({
          ...running,
          running,
          fingerprint: running.child.isRunning() ? running.fingerprint : '',
        }))
      const steps = planRollout(
        candidates,
        wanted.filter((one) => !postponed.some((job) => isSame(one, job))),
      ).map(({ old, next }) => ({ old: old?.running, next }))

      if (!(await this.#rollOut(steps, file, () => call !== this.#calls))) return undefined

      this.#finishedAtMs = performance.now()
      return this.#running.filter((running) => !before.includes(running)).map(({ child }) => child.name)
    })
  }

  /** Stops all processes with a signal or, without one, by closing their IPC channels. */
  close(signal?: NodeJS.Signals): Promise<void> {
    this.#isClosed = true
    this.#calls++
    clearInterval(this.#timer)

    return this.#enqueue(async () => {
      for (const running of this.#running) {
        if (signal) await stop(running, signal)
        else await running.child.stop()
      }
    })
  }

  /** Takes the steps one at a time. If one must wait, a later one may go ahead of it. Returns false if cancelled. */
  async #rollOut(steps: Step<Running>[], file: ClusterFile, isCancelled: () => boolean): Promise<boolean> {
    const observe = createObserver()
    let warnAtMs = performance.now() + OTHER_ROLES_WAIT_MS

    while (steps.length > 0) {
      const seen = await observe(steps[0]?.old ? this.#running.flatMap(({ watched }) => watched) : [])
      if (this.#isClosed || isCancelled()) return false

      const step = steps.find(({ old }) => old === undefined || mayStopNow(old, seen))
      if (step !== undefined) {
        steps.splice(steps.indexOf(step), 1)
        await this.#take(step, file, seen)
        warnAtMs = performance.now() + OTHER_ROLES_WAIT_MS
        continue
      }

      const unready = [...seen].filter(([, { role, readiness }]) => !isJob(role) && readiness !== 'ready')
      const hasCrashed = unready.some(([, one]) => one.hasRegressed)
      if (warnAtMs < Infinity && (hasCrashed || performance.now() > warnAtMs)) {
        warnAtMs = Infinity
        this.#settings.log.warn(
          'the reload waits for a process to become ready; if the file is at fault, fix it and reload',
          {
            unready: this.#running
              .filter(({ watched }) => unready.some(([one]) => watched.includes(one)))
              .map(({ child }) => child.name),
            outdated: steps.flatMap(({ old }) => old?.child.name ?? []),
          },
        )
      }
      await sleep(POLL_READINESS_MS)
    }
    return true
  }

  /** Takes one step, and notes what later steps expect of the new process. */
  async #take(
    { old, next }: Step<Running>,
    file: ClusterFile,
    seen: ReadonlyMap<Watched, Observation>,
  ): Promise<void> {
    if (old !== undefined) await this.#remove(old)
    if (next === undefined || this.#isClosed) return

    for (const watched of this.#start(next, file).watched) {
      const before = old?.watched.find(({ role }) => role === watched.role)
      if (before && !isJob(next.role))
        watched.replaces = replacementOf(before, seen.get(before) as Observation)
    }
  }

  async #remove(running: Running): Promise<void> {
    await stop(running, 'SIGTERM')
    this.#setRunning(this.#running.filter((one) => one !== running))
  }

  #setRunning(running: readonly Running[]): void {
    this.#running = running.toSorted((a, b) => stopRankOf(a) - stopRankOf(b))
    this.#settings.onChange?.(this.#running)
  }

  /**
   * Sends the state of each scheduled job to the replica on its machine, which reports failing jobs to the
   * cluster.
   */
  #watchJobs(): void {
    for (const running of this.#running) {
      const { role, machine } = running.process

      // Count a job as failed while its process is not running.
      if (isJob(role) && !running.child.isRunning())
        this.#setJobState(running, { isRunning: false, failingFromMs: 0 })

      if (!running.roles.includes('replica')) continue
      const replica = new Channel<NoMethods, JobReporterMethods>(running.child.mailbox)
      for (const name of JOBS) {
        const { job } = this.#running.find(({ process }) => isSame(process, { role: name, machine })) ?? {}
        const isFailing = job !== undefined && job.failingFromMs <= Date.now()
        replica.notify('recordJob', [name, isFailing ? 'failed' : 'succeeded'])
      }
    }
  }

  /** Stores a job's state, and applies a change that has waited for the end of its run. */
  #setJobState(running: Running, state: JobState): void {
    running.job = state
    if (state.isRunning || running.startSuccessor === undefined) return

    void this.#enqueue(async () => {
      // Read the successor only now, because a change that was queued earlier may have replaced or removed it.
      const { startSuccessor } = running
      if (startSuccessor === undefined) return

      running.startSuccessor = undefined
      await this.#remove(running)
      if (!this.#isClosed) startSuccessor()
    })
  }

  /** Runs a change after all earlier ones have finished or failed. */
  async #enqueue<T>(change: () => Promise<T>): Promise<T> {
    const result = this.#changing.then(change)
    this.#changing = result.catch(() => {}) // the caller gets the error

    // Return a promise of its own, so that a failure which no caller handles still ends this process.
    return await result
  }

  #start(process: Process, file: ClusterFile): Running {
    const { args, hooks, log, withheldVariables } = this.#settings
    const { role, machine = '' } = process
    const name = nameOf(process, file)
    const parts = partsOf(process)
    const argv = parts.flatMap((part) => [
      ...(part === process ? [] : ['--']),
      ...part.command.split(' '),
      ...part.args,
      ...['--config', file.path, '--machine', machine],
      ...args,
    ])

    // If a credential file that the process reads has become invalid, pass its last valid text in a variable.
    const isRead = (path: string): boolean =>
      parts
        .flatMap(({ options }) => Object.entries(options))
        .some(([flag, { text }]) => filesOf(flag, text).includes(path))
    const withheld = Object.fromEntries(withheldVariables?.(process).map((one) => [one, undefined]) ?? [])
    const source = { fileText: file.text }
    const child = superviseChild(name, [MAIN, ...argv], {
      log,
      variables: () => ({
        ...withheld,
        [acceptedName(file.path)]: source.fileText,
        ...credentialVariables(log, isRead),
      }),
      stopMs: stopMsOf(process),
      ...hooks(name),
    })

    // List the process at once, so that it is stopped even if the rest of its change fails.
    const running = Object.assign(source, {
      role,
      roles: parts.map((part) => part.role),
      machine: process.machine,
      process,
      fingerprint: fingerprintOf(process),
      child,
      watched: parts.map((part) => ({ role: part.role, child, isInGateway: part !== process })),
    })
    this.#setRunning([...this.#running, running])

    if (isJob(process.role))
      new Channel<JobSupervisorMethods>(child.mailbox).serve({
        setState: (state) => this.#setJobState(running, state),
      })
    return running
  }
}

function mayStopNow({ role, watched }: Running, seen: ReadonlyMap<Watched, Observation>): boolean {
  const own = watched.map((one) => seen.get(one) as Observation)
  const others = [...seen.values()].filter((one) => !own.includes(one))
  return isJob(role) || own.every((one) => mayStop(one, others))
}

function isJob(role: Process['role']): boolean {
  return JOBS.some((job) => job === role)
}

/**
 * Returns the name of a process in logs, which is usually its role. If all machines share one host, the
 * supervisor may run a role several times, so the name is the process's id. Even then, a role that runs only
 * once is named by its role, unless the file sets its id.
 */
export function nameOf(process: Process, file: ClusterFile): string {
  return partsOf(process)
    .map((part) => nameOfPart(part, file))
    .join('+')
}

function nameOfPart({ role, machine, options }: Process, { hosts }: ClusterFile): string {
  if (!isOneHost(hosts)) return role

  const id = options['id']?.text ?? role
  const isUnambiguous = hosts.length === 1 || role === 'feed' || role === 'dashboard'
  return id === `${machine}-${role}` && isUnambiguous ? role : id
}

/** Stops a process with a signal. For SIGTERM, a replica is asked to drain instead. */
function stop({ process: { role, options }, child }: Running, signal: NodeJS.Signals): Promise<void> {
  const dataPath = process.env[environmentName('datadir')] ?? options['datadir']?.text
  return child.stop((running: ChildProcess) => {
    if (role !== 'replica' || signal !== 'SIGTERM' || dataPath === undefined) {
      running.kill(signal)
      return
    }

    // Fall back to the signal, because a replica that is still starting cannot drain.
    requestDrain(dataPath).catch(() => running.kill(signal))
  })
}

/** Returns the time that a process has to drain and stop. */
export function stopMsOf({ options, replica }: Process): number {
  return ['drain-delay', 'drain-timeout'].reduce(
    (sum, flag) => sum + (parseDuration(options[flag]?.text ?? '') ?? 0),
    STOP_MS + (replica === undefined ? 0 : stopMsOf(replica)),
  )
}
