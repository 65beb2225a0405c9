/**
 * Supervises the processes of a cluster file, for `drover run` and `drover dev`. Each is started as
 * `drover ROLE --config FILE --machine NAME` and gets the accepted text of the file in a variable, so
 * no secret appears on a command line. They stop one after another, each before those that it depends on.
 */
import type { ChildProcess } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { requestDrain } from '#service/replica/drain-request.ts'
import { environmentName } from '#options/parse.ts'
import { type Child, superviseChild } from '#runtime/supervisor.ts'
import type { Logger } from '#io/logger.ts'
import { parseDuration } from '#lib/units.ts'
import { acceptedName } from '#cluster-file/accepted.ts'
import type { ClusterFile } from '#cluster-file/cluster-file.ts'
import { contentsOf } from '#cluster-file/inputs.ts'
import type { Process } from '#cluster-file/processes.ts'
import { isOneHost } from '#cluster-file/topology.ts'
import { methodListOptions } from '#gateway/forward/options.ts'
import { credentialVariables } from '#runtime/accepted-credentials.ts'

const MAIN = fileURLToPath(new URL('../../cli/main.ts', import.meta.url))
/** Time for a process to stop after it has drained. A role kills itself sooner if its own shutdown hangs. */
const STOP_MS = 45_000
/** The files with credentials. A restart applies a change, and closes the connections that the old ones have opened. */
const CREDENTIAL_FILES = /^(.*(secret|token)-file|(tls|etcd|kafka)-(cert|key|ca)|engine-jwt)$/
/** A gateway does not open the feed, so it keeps serving while that is replaced. */
const FEED_FLAGS = /^(feed|chain|kafka-.*|accept-history-loss)$/
/** The seeds matter only at the start, and a gateway follows its lists of methods by itself. */
const WITHOUT_RESTART = ['join', ...Object.values(methodListOptions).map(({ flag }) => flag)]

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

  constructor(settings: Settings) {
    this.#settings = settings
  }

  get running(): readonly Running[] {
    return this.#running
  }

  /** Stops the processes that differ from `wanted`, and starts those that are missing. Returns the names of those that it started. */
  change(wanted: readonly Process[], file: ClusterFile): Promise<string[]> {
    return this.#inTurn(async () => {
      this.#variables[acceptedName(file.path)] = file.text
      const isCurrent = ({ fingerprint, child }: Running): boolean =>
        child.isRunning() && wanted.some((one) => fingerprintOf(one) === fingerprint)
      const kept = this.#running.filter(isCurrent)
      for (const running of this.#running) if (!kept.includes(running)) await stop(running, 'SIGTERM')
      if (this.#isClosed) return []
      this.#running = wanted.map(
        (one) =>
          kept.find(({ process }) => process.role === one.role && process.machine === one.machine) ??
          this.#start(one, file),
      )
      return this.#running.flatMap((running) => (kept.includes(running) ? [] : running.child.name))
    })
  }

  /** Stops all processes with a signal or, without one, by closing their IPC channels. */
  close(signal?: NodeJS.Signals): Promise<void> {
    this.#isClosed = true
    return this.#inTurn(async () => {
      for (const running of this.#running) await (signal ? stop(running, signal) : running.child.stop())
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
    return { process, fingerprint: fingerprintOf(process), child }
  }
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

function fingerprintOf({ role, machine, args, options }: Process): string {
  const values = Object.entries(options).flatMap(([flag, { text }]) =>
    WITHOUT_RESTART.includes(flag) || (role === 'gateway' && FEED_FLAGS.test(flag))
      ? []
      : `${flag}=${text} ${CREDENTIAL_FILES.test(flag) ? contentsOf(text) : ''}`,
  )
  return JSON.stringify([role, machine, args, values.sort()])
}
