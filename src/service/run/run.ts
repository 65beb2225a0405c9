/**
 * `drover run`: runs the processes that the cluster file assigns to this machine, and reloads the file on
 * SIGHUP. All processes start at once, because each waits for the others that it needs.
 */
import { isatty } from 'node:tty'
import { readChainId } from '#service/runtime/expected-chain.ts'
import { writeLogLine } from '#service/runtime/output/fatal.ts'
import { loggerFor, type LogSettings } from '#service/runtime/output/logging.ts'
import { runService, STOP_ALL_MS } from '#service/runtime/lifecycle/service.ts'
import type { Logger } from '#base/io/logger.ts'
import { Fault } from '#base/lib/fault.ts'
import { openScope } from '#base/lib/scope.ts'
import { saveAccepted } from '#service/cluster-file/accepted.ts'
import { checkMachine, checkReload } from '#service/cluster-file/inputs.ts'
import { type ClusterContext, openCluster } from '#service/cluster-file/machine.ts'
import { Processes, stopMsOf } from './processes.ts'

type Settings = LogSettings & { readonly roles: string; readonly overridesLogLevel: boolean }

/** Runs this machine's part of a cluster until it is signalled. @throws Fault options/machine, options/config-file */
export async function runMachine(cluster: ClusterContext, values: Settings): Promise<void> {
  const machine = checkMachine(cluster, values.roles)
  const log = loggerFor('run', values)
  const processes = createProcesses(values, log)

  const scope = openScope('run')
  let signal: NodeJS.Signals = 'SIGINT'
  scope.defer(() => processes.close(signal))

  // Keep the event loop alive even without a child, because a later reload may add one.
  const keepAlive = setInterval(() => {}, STOP_ALL_MS)
  scope.defer(() => clearInterval(keepAlive))

  const start = async () => {
    log.info('starting', { machine: machine.name, roles: machine.processes.map(({ role }) => role) })
    for (const warning of cluster.file.warnings) log.warn('review the cluster file', { reason: warning })
    await processes.change(machine.processes, cluster.file)
    return { machine: machine.name }
  }

  // A reload finds this machine by its name. If all machines of the file share a loopback address,
  // `cluster.machine` is a merge of them, and `name` is undefined. The reload then merges them again,
  // including any that it adds.
  const name = cluster.file.machines.find((one) => one === cluster.machine)?.name
  const chainId = chainIdOf(cluster)
  const reload = async (): Promise<void> => {
    try {
      const next = await openCluster({ path: cluster.file.path, machine: name }, process.env)
      const wanted = checkMachine(next, values.roles)
      await checkReload(wanted)
      requireSameChain(chainId, next)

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
    // Pass SIGTERM on, so that the roles drain. Any other reason, such as Ctrl-C, does not wait for load balancers.
    async drain(reason) {
      signal = reason === 'SIGTERM' ? reason : 'SIGINT'
    },
    stopMs: STOP_ALL_MS + machine.processes.reduce((sum, one) => sum + stopMsOf(one), 0),
    report: 'afterStop',
  })
}

/** Creates the supervisor of this machine's processes, which merges their output into its own log. */
function createProcesses(values: Settings, log: Logger): Processes {
  const autoFormat = isatty(2) ? 'text' : 'json'
  const format = values.logFormat === 'auto' ? autoFormat : values.logFormat
  const args = ['--log-format', format]
  if (values.overridesLogLevel) args.push('--log-level', values.logLevel)

  return new Processes({
    log,
    args,
    hooks: (child) => ({
      onLine(line, stream) {
        // Prefix only text lines with the child's name. A JSON record names its process already, and must stay valid.
        if (format === 'text') writeLogLine(`${child.padEnd(9)} | ${line}\n`)
        else if (line.startsWith('{')) writeLogLine(`${line}\n`)
        else log[stream === 'stderr' ? 'warn' : 'info'](line, { process: child })
      },
    }),
  })
}

/** Rejects a reloaded file that names another chain, if both chain IDs are known. @throws Fault options/config-file */
function requireSameChain(chainId: bigint | undefined, next: ClusterContext): void {
  if (chainId === undefined) return

  const nextChainId = chainIdOf(next)
  if (nextChainId !== undefined && nextChainId !== chainId)
    throw new Fault(
      'options/config-file',
      `the cluster runs on chain ${chainId}, which a reload cannot change: correct chain, or restart if it was wrong before`,
    )
}

/**
 * Returns the cluster's chain ID, or undefined if `chain` names a file that this machine cannot read. Only masters
 * need that file.
 */
function chainIdOf({ file }: ClusterContext): bigint | undefined {
  try {
    return readChainId(file.chain)
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return undefined
  }
}
