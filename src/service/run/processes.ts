/**
 * Supervises the processes of a cluster file, for `drover run` and `drover dev`. Each is started as
 * `drover ROLE --config FILE --machine NAME` and gets the accepted text of the file in a variable, so
 * no secret appears on a command line. They stop one after another, each before those that it depends on.
 */
import type { ChildProcess } from 'node:child_process'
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
import { fingerprintOf, mayFinishRun } from './changes.ts'

/** The entry file of every process. */
export const MAIN = fileURLToPath(new URL('../../cli/main.ts', import.meta.url))
/** Time for a process to stop after it has drained. A role kills itself sooner if its own shutdown hangs. */
const STOP_MS = 45_000
const JOBS = ['snapshot', 'retain'] as const
const WATCH_JOBS_EVERY_MS = 1_000

interface Settings {
  readonly log: Logger
  /** Further arguments of every process. */
  readonly args: readonly string[]
  /** Returns the variables that a process does not inherit. */
  withheldVariables?(process: Process): readonly string[]
  /** Returns what to do with the output and the exit of a process. */
  hooks(name: string): Pick<Parameters<typeof superviseChild>[2], 'onLine' | 'restart' | 'onExit'>
}

export interface Running {
  readonly process: Process
  readonly fingerprint: string
  readonly child: Child
  /** What a scheduled job has last reported. */
  job?: JobState
  /** Set while a change waits for the job's run to end. Starts what replaces the job, if anything does. */
  startSuccessor?: (() => Running[]) | undefined
}

/** The running processes. Changes take effect one at a time. */
export class Processes {
  readonly #settings: Settings
  /** In the order in which they stop. */
  #running: readonly Running[] = []
  #changing: Promise<unknown> = Promise.resolve()
  #isClosed = false
  /** Read at each start of a child. */
  readonly #variables: Record<string, string> = {}
  readonly #timer = setInterval(() => this.#watchJobs(), WATCH_JOBS_EVERY_MS).unref()

  constructor(settings: Settings) {
    this.#settings = settings
  }

  get running(): readonly Running[] {
    return this.#running
  }

  /**
   * Stops the processes that differ from `wanted`, and starts those that are missing. Returns the names of those that it
   * started. A scheduled job finishes its run first, if the change allows that.
   */
  change(wanted: readonly Process[], file: ClusterFile): Promise<string[]> {
    return this.#inTurn(async () => {
      this.#variables[acceptedName(file.path)] = file.text
      const isCurrent = ({ fingerprint, child }: Running): boolean =>
        child.isRunning() && wanted.some((one) => fingerprintOf(one) === fingerprint)
      for (const running of this.#running) {
        const waits = !isCurrent(running) && running.job?.isRunning && mayFinishRun(running.process, file)
        const successors = wanted.filter((one) => isSame(one, running.process))
        running.startSuccessor = waits ? () => successors.map((one) => this.#start(one, file)) : undefined
        if (waits)
          this.#settings.log.info('the change applies after the current run', { job: running.child.name })
      }
      const kept = this.#running.filter((running) => running.startSuccessor ?? isCurrent(running))
      for (const running of this.#running) if (!kept.includes(running)) await stop(running, 'SIGTERM')
      if (this.#isClosed) return []
      this.#running = [
        ...kept.filter(({ process }) => !wanted.some((one) => isSame(one, process))),
        ...wanted.map((one) => kept.find(({ process }) => isSame(one, process)) ?? this.#start(one, file)),
      ]
      return this.#running.flatMap((running) => (kept.includes(running) ? [] : running.child.name))
    })
  }

  /** Stops all processes with a signal or, without one, by closing their IPC channels. */
  close(signal?: NodeJS.Signals): Promise<void> {
    this.#isClosed = true
    clearInterval(this.#timer)
    return this.#inTurn(async () => {
      for (const running of this.#running) await (signal ? stop(running, signal) : running.child.stop())
    })
  }

  /** Passes the state of each scheduled job on to its machine's replica. */
  #watchJobs(): void {
    for (const running of this.#running) {
      const { role, machine } = running.process
      if (isJob(role) && !running.child.isRunning())
        this.#setJobState(running, { isRunning: false, failingFromMs: 0 })
      if (role !== 'replica') continue
      const replica = new Channel<NoMethods, JobReporterMethods>(running.child.mailbox)
      for (const name of JOBS) {
        const { job } = this.#running.find(({ process }) => isSame(process, { role: name, machine })) ?? {}
        replica.notify('recordJob', [name, job && job.failingFromMs <= Date.now() ? 'failed' : 'succeeded'])
      }
    }
  }

  /** Stores a job's state, and applies a change that has waited for the end of its run. */
  #setJobState(running: Running, state: JobState): void {
    running.job = state
    if (state.isRunning || running.startSuccessor === undefined) return
    void this.#inTurn(async () => {
      const { startSuccessor } = running
      if (startSuccessor === undefined) return
      await stop(running, 'SIGTERM')
      if (!this.#isClosed)
        this.#running = this.#running.flatMap((one) => (one === running ? startSuccessor() : one))
    })
  }

  #inTurn<T>(change: () => Promise<T>): Promise<T> {
    const result = this.#changing.then(change)
    this.#changing = result
    return result
  }

  #start(process: Process, file: ClusterFile): Running {
    const { args, hooks, log, withheldVariables } = this.#settings
    const { command, machine = '' } = process
    const name = nameOf(process, file)
    const argv = [
      ...command.split(' '),
      ...process.args,
      '--config',
      file.path,
      '--machine',
      machine,
      ...args,
    ]
    const isRead = (path: string): boolean => Object.values(process.options).some(({ text }) => text === path)
    const withheld = Object.fromEntries(withheldVariables?.(process).map((one) => [one, undefined]) ?? [])
    const child = superviseChild(name, [MAIN, ...argv], {
      log,
      variables: () => ({ ...withheld, ...this.#variables, ...credentialVariables(log, isRead) }),
      stopMs: stopMsOf(process),
      ...hooks(name),
    })
    const running = { process, fingerprint: fingerprintOf(process), child }
    if (isJob(process.role))
      new Channel<JobSupervisorMethods>(child.mailbox).serve({
        setState: (state) => this.#setJobState(running, state),
      })
    return running
  }
}

function isJob(role: Process['role']): boolean {
  return JOBS.some((job) => job === role)
}

function isSame(a: Process, b: Pick<Process, 'role' | 'machine'>): boolean {
  return a.role === b.role && a.machine === b.machine
}

/** Names a process by its role, or by its id where one supervisor may run the role several times. */
function nameOf({ role, machine, options }: Process, { hosts }: ClusterFile): string {
  const id = options['id']?.text ?? role
  const isDefault =
    id === `${machine}-${role}` && (hosts.length === 1 || role === 'feed' || role === 'dashboard')
  return isOneHost(hosts) && !isDefault ? id : role
}

function stop({ process: { role, options }, child }: Running, signal: NodeJS.Signals): Promise<void> {
  const dataPath = process.env[environmentName('datadir')] ?? options['datadir']?.text
  return child.stop((running: ChildProcess) => {
    if (role !== 'replica' || signal !== 'SIGTERM' || dataPath === undefined) running.kill(signal)
    // It cannot drain while it is still starting.
    else requestDrain(dataPath).catch(() => running.kill(signal))
  })
}

/** Returns the time that a process has to drain and stop. */
export function stopMsOf({ options }: Process): number {
  return ['drain-delay', 'drain-timeout'].reduce(
    (sum, flag) => sum + (parseDuration(options[flag]?.text ?? '') ?? 0),
    STOP_MS,
  )
}
