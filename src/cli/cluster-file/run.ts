/**
 * `drover run`: supervises the processes that the cluster file assigns to this machine. Each is started as
 * `drover ROLE --config FILE --machine NAME` and gets the accepted text of the file in a variable, so
 * no secret appears on a command line.
 *
 * They start together, because each waits for what it needs. They stop one after another, each before those that it
 * depends on.
 */
import type { ChildProcess } from 'node:child_process'
import { isatty } from 'node:tty'
import { fileURLToPath } from 'node:url'
import { requestDrain } from '#service/replica/drain-request.ts'
import { defineCommand } from '#cli/command.ts'
import { writeLogLine } from '#runtime/fatal.ts'
import { loggerFor, logOptions } from '#runtime/logging.ts'
import { environmentName } from '#options/parse.ts'
import { runService, STOP_ALL_MS } from '#runtime/service.ts'
import { type Child, superviseChild } from '#runtime/supervisor.ts'
import type { Logger } from '#io/logger.ts'
import { Fault } from '#lib/fault.ts'
import { parseDuration } from '#options/units.ts'
import { openScope } from '#lib/scope.ts'
import { acceptedName, saveAccepted } from '#cluster-file/accepted.ts'
import type { ClusterFile } from '#cluster-file/cluster-file.ts'
import { checkKeys, checkMachine, contentsOf } from '#cluster-file/inputs.ts'
import { openCluster } from '#cluster-file/machine.ts'
import type { Process } from '#cluster-file/processes.ts'
import { methodListOptions } from '#gateway/forward/options.ts'
import { credentialVariables } from '#runtime/accepted-credentials.ts'

const MAIN = fileURLToPath(new URL('../main.ts', import.meta.url))
/** Time for a process to stop after it has drained. A role kills itself sooner if its own shutdown hangs. */
const STOP_MS = 45_000
/** The files with credentials. A restart applies a change, and closes the connections that the old ones have opened. */
const CREDENTIAL_FILES = /^(.*(secret|token)-file|(tls|etcd|kafka)-(cert|key|ca)|engine-jwt)$/
/** A gateway does not open the feed, so it keeps serving while that is replaced. */
const FEED_FLAGS = /^(feed|chain|kafka-.*|accept-history-loss)$/
/** The seeds matter only at the start, and a gateway follows its lists of methods by itself. */
const WITHOUT_RESTART = ['join', ...Object.values(methodListOptions).map(({ flag }) => flag)]

export const runCommand = defineCommand({
  name: 'run',
  description:
    'Starts the roles that the cluster file (default: /etc/drover/drover.yaml) assigns to this machine, and restarts any that exits. The machine is found by its host name or an address, or named with --machine. SIGTERM drains and stops the roles in order. SIGHUP reads the file again, and restarts the roles whose options, secrets or certificates have changed. While the file has a mistake, its last accepted version applies.',
  examples: ['drover run', 'drover run --config drover.yaml --machine node2'],
  options: {
    roles: {
      flag: 'roles',
      type: 'choice',
      choices: ['all', 'master', 'except-master'],
      default: 'all',
      help: "Which of this machine's roles to run, so that only the master needs a user with access to the node",
    },
    isDryRun: {
      flag: 'dry-run',
      type: 'switch',
      help: 'Start nothing, and fail if a reload would reject the file',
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
    if (values.isDryRun) return checkKeys(machine)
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
      await processes.change(machine.processes, cluster.file)
      return { machine: machine.name }
    }
    const reload = async (): Promise<void> => {
      try {
        const next = await openCluster({ path: cluster.file.path, machine: machine.name }, process.env)
        const wanted = checkMachine(next, values.roles)
        await checkKeys(wanted)
        saveAccepted(next.file, process.env, log)
        log.info('reloaded the cluster file', {
          restarted: await processes.change(wanted.processes, next.file),
        })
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

interface Running {
  readonly process: Process
  readonly fingerprint: string
  readonly child: Child
}

/** The running processes. Changes take effect one at a time. */
class Processes {
  readonly #settings: { readonly args: readonly string[]; readonly isText: boolean; readonly log: Logger }
  /** In the order in which they stop. */
  #running: readonly Running[] = []
  #changing: Promise<unknown> = Promise.resolve()
  #isClosed = false
  /** Read at each start of a child. */
  readonly #variables: Record<string, string> = {}

  constructor(settings: {
    readonly args: readonly string[]
    readonly isText: boolean
    readonly log: Logger
  }) {
    this.#settings = settings
  }

  /** Stops the processes that differ from `wanted`, and starts those that are missing. Returns the roles that it started. */
  change(wanted: readonly Process[], { path, text }: ClusterFile): Promise<string[]> {
    return this.#inTurn(async () => {
      this.#variables[acceptedName(path)] = text
      const isCurrent = ({ fingerprint, child }: Running): boolean =>
        child.isRunning() && wanted.some((one) => fingerprintOf(one) === fingerprint)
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
    const isRead = (path: string): boolean => Object.values(process.options).some(({ text }) => text === path)
    const child = superviseChild(role, [MAIN, ...command.split(' '), ...process.args, ...args], {
      log,
      variables: () => ({ ...this.#variables, ...credentialVariables(log, isRead) }),
      stopMs: stopMsOf(process),
      onLine(line) {
        // A JSON record names its process already, and must stay valid JSON.
        if (isText) writeLogLine(`${role.padEnd(9)} | ${line}\n`)
        else if (line.startsWith('{')) writeLogLine(`${line}\n`)
        else log.info(line, { process: role })
      },
    })
    return { process, fingerprint: fingerprintOf(process), child }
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
    WITHOUT_RESTART.includes(flag) || (role === 'gateway' && FEED_FLAGS.test(flag))
      ? []
      : `${flag}=${text} ${CREDENTIAL_FILES.test(flag) ? contentsOf(text) : ''}`,
  )
  return JSON.stringify([role, args, values.sort()])
}
