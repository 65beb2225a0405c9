/**
 * `drover run`: supervises the processes that the cluster file assigns to this machine. Each is started as
 * `drover ROLE --config FILE --machine NAME` and reads the file itself, so no secret appears on a command line.
 *
 * They start together, because each waits for what it needs. They stop one after another, each before those that it
 * depends on.
 */
import type { ChildProcess } from 'node:child_process'
import { accessSync, constants } from 'node:fs'
import { isatty } from 'node:tty'
import { fileURLToPath } from 'node:url'
import { requestDrain } from '#cli/replica/drain-request.ts'
import { defineCommand } from '#cli/shared/command.ts'
import { writeLogLine } from '#cli/shared/fatal.ts'
import { loggerFor, logOptions } from '#cli/shared/logging.ts'
import { environmentName } from '#cli/shared/options/parse.ts'
import { runService, STOP_ALL_MS } from '#cli/shared/service.ts'
import { type Child, superviseChild } from '#cli/shared/supervisor.ts'
import type { Logger } from '#io/logger.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import { parseDuration } from '#cli/shared/options/units.ts'
import { openScope } from '#lib/scope.ts'
import { type Machine, mistakesFault } from './cluster-file.ts'
import { type ClusterContext, openCluster, requireMachine } from './machine.ts'
import type { Process } from './processes.ts'
import { methodListOptions } from '#gateway/forward/options.ts'

const MAIN = fileURLToPath(new URL('../main.ts', import.meta.url))
/** Time for a process to stop after it has drained. A role kills itself sooner if its own shutdown hangs. */
const STOP_MS = 45_000
/** The files that a process reads at its start. */
const INPUT_FILES = /^(.*-(file|cert|key|ca)|genesis|engine-jwt|keys)$/
/** The seeds matter only at the start, and a gateway follows its lists of methods by itself. */
const WITHOUT_RESTART = ['join', ...Object.values(methodListOptions).map(({ flag }) => flag)]

export const runCommand = defineCommand({
  name: 'run',
  description:
    'Starts the roles that the cluster file (default: /etc/drover/drover.yaml) assigns to this machine, and restarts any that exits. The machine is found by its host name or an address, or named with --machine. SIGTERM drains and stops the roles in order. SIGHUP reads the file again, and restarts the roles whose options have changed.',
  examples: ['drover run', 'drover run --config drover.yaml --machine node2'],
  options: {
    roles: {
      flag: 'roles',
      type: 'choice',
      choices: ['all', 'master', 'except-master'],
      default: 'all',
      help: "Which of this machine's roles to run, so that only the master needs a user with access to the node",
    },
    ...logOptions,
  },
  async run({ values, origins, cluster }) {
    if (cluster === undefined)
      throw new Fault(
        'options/config-file',
        'drover run needs a cluster file: write one with drover init, or name it with --config',
      )
    const machine = checkMachine(cluster, values.roles)
    const format = values.logFormat === 'auto' ? (isatty(2) ? 'text' : 'json') : values.logFormat
    const log = loggerFor('run', values)
    const args = [
      ...['--config', cluster.file.path, '--machine', machine.name, '--log-format', format],
      ...(origins.logLevel === 'flag' ? ['--log-level', values.logLevel] : []),
    ]
    const processes = new Processes({ args, isText: format === 'text', log })
    const scope = openScope('run')
    let signal: NodeJS.Signals = 'SIGINT'
    scope.defer(() => processes.close(signal))
    // Without a child, nothing else keeps the supervisor running until a reload gives it one.
    const keepAlive = setInterval(() => {}, STOP_MS)
    scope.defer(() => clearInterval(keepAlive))
    const start = async () => {
      log.info('starting', { machine: machine.name, roles: machine.processes.map(({ role }) => role) })
      for (const warning of cluster.file.warnings) log.warn('review the cluster file', { reason: warning })
      await processes.change(machine.processes)
      return { machine: machine.name }
    }
    const reload = async (): Promise<void> => {
      try {
        const next = checkMachine(
          await openCluster({ path: cluster.file.path, machine: machine.name }, process.env),
          values.roles,
        )
        log.info('reloaded the cluster file', { restarted: await processes.change(next.processes) })
      } catch (error) {
        if (!(error instanceof Fault)) throw error
        log.error('cannot reload the cluster file; the processes keep running', { error: error.message })
      }
    }
    await runService({ log, scope }, start, {
      onHangup: () => void reload(),
      // Only SIGTERM comes from something that manages traffic, so Ctrl-C does not wait for load balancers.
      drain: async (reason) => void (signal = reason === 'SIGTERM' ? reason : 'SIGINT'),
      stopMs: STOP_ALL_MS + machine.processes.reduce((sum, one) => sum + stopMsOf(one), 0),
      report: 'afterStop',
    })
  },
})

/**
 * Returns this machine with the processes that `--roles` selects, after checking their variables and files.
 *
 * @throws Fault options/machine, options/config-file
 */
export function checkMachine(cluster: ClusterContext, roles = 'all'): Machine {
  const machine = requireMachine(cluster)
  const processes = machine.processes.filter(
    ({ role }) => roles === 'all' || (role === 'master') === (roles === 'master'),
  )
  const mistakes = new Set<string>()
  for (const [flag, { text, source, unset }] of processes.flatMap(({ options }) => Object.entries(options))) {
    if (process.env[environmentName(flag)] !== undefined) continue
    try {
      if (unset !== undefined) mistakes.add(`${source}: the variable ${unset} is not set`)
      else if (
        INPUT_FILES.test(flag) &&
        text !== 'control' &&
        !process.env[environmentName(flag.replace(/-file$/, ''))]
      )
        accessSync(text, constants.R_OK)
    } catch (error) {
      mistakes.add(`${source}: cannot read this file: ${messageOf(error)}`)
    }
  }
  if (mistakes.size > 0) throw mistakesFault([...mistakes])
  return { ...machine, processes }
}

interface Running {
  readonly process: Process
  readonly child: Child
}

/** The running processes. Changes take effect one at a time. */
class Processes {
  readonly #settings: { readonly args: readonly string[]; readonly isText: boolean; readonly log: Logger }
  /** In the order in which they stop. */
  #running: readonly Running[] = []
  #changing: Promise<unknown> = Promise.resolve()
  #isClosed = false

  constructor(settings: {
    readonly args: readonly string[]
    readonly isText: boolean
    readonly log: Logger
  }) {
    this.#settings = settings
  }

  /** Stops the processes that differ from `wanted`, and starts those that are missing. Returns the roles that it started. */
  change(wanted: readonly Process[]): Promise<string[]> {
    return this.#inTurn(async () => {
      const isCurrent = ({ process, child }: Running): boolean =>
        child.isRunning() && wanted.some((one) => fingerprintOf(one) === fingerprintOf(process))
      const kept = this.#running.filter(isCurrent)
      for (const running of this.#running) if (!kept.includes(running)) await stop(running, 'SIGTERM')
      if (this.#isClosed) return []
      this.#running = wanted.map(
        (one) => kept.find(({ process }) => process.role === one.role) ?? this.#start(one),
      )
      return this.#running.flatMap((running) => (kept.includes(running) ? [] : running.process.role))
    })
  }

  close(signal: NodeJS.Signals): Promise<void> {
    this.#isClosed = true
    return this.#inTurn(async () => {
      for (const running of this.#running) await stop(running, signal)
    })
  }

  #inTurn<T>(change: () => Promise<T>): Promise<T> {
    const result = this.#changing.then(change)
    this.#changing = result
    return result
  }

  #start(process: Process): Running {
    const { args, isText, log } = this.#settings
    const { role, command } = process
    const child = superviseChild(role, [MAIN, ...command.split(' '), ...process.args, ...args], {
      log,
      stopMs: stopMsOf(process),
      onLine(line) {
        // A JSON record names its process already, and must stay valid JSON.
        if (isText) writeLogLine(`${role.padEnd(9)} | ${line}\n`)
        else if (line.startsWith('{')) writeLogLine(`${line}\n`)
        else log.info(line, { process: role })
      },
    })
    return { process, child }
  }
}

function stop({ process: { role, options }, child }: Running, signal: NodeJS.Signals): Promise<void> {
  const dataPath = process.env[environmentName('datadir')] ?? options['datadir']?.text
  return child.stop((running: ChildProcess) => {
    if (role !== 'replica' || signal !== 'SIGTERM' || dataPath === undefined) running.kill(signal)
    // It cannot drain while it is still starting.
    else requestDrain(dataPath).catch(() => running.kill(signal))
  })
}

function stopMsOf({ options }: Process): number {
  return ['drain-delay', 'drain-timeout'].reduce(
    (sum, flag) => sum + (parseDuration(options[flag]?.text ?? '') ?? 0),
    STOP_MS,
  )
}

function fingerprintOf({ role, args, options }: Process): string {
  const values = Object.entries(options).flatMap(([flag, { text }]) =>
    WITHOUT_RESTART.includes(flag) ? [] : `${flag}=${text}`,
  )
  return JSON.stringify([role, args, values.sort()])
}
