/**
 * `drover run`: runs the processes that the cluster file assigns to this machine, and reloads the file on SIGHUP. They
 * start together, because each waits for what it needs.
 */
import { isatty } from 'node:tty'
import { readChainId } from '#service/runtime/expected-chain.ts'
import { writeLogLine } from '#service/runtime/output/fatal.ts'
import { loggerFor, type LogSettings } from '#service/runtime/output/logging.ts'
import { runService, STOP_ALL_MS } from '#service/runtime/lifecycle/service.ts'
import { Fault } from '#base/lib/fault.ts'
import { openScope } from '#base/lib/scope.ts'
import { saveAccepted } from '#service/cluster-file/accepted.ts'
import { checkMachine, checkReload } from '#service/cluster-file/inputs.ts'
import { type ClusterContext, openCluster } from '#service/cluster-file/machine.ts'
import { Processes, stopMsOf } from './processes.ts'

/** Runs this machine's part of a cluster until it is signalled. @throws Fault options/machine, options/config-file */
export async function runMachine(
  cluster: ClusterContext,
  values: LogSettings & { readonly roles: string; readonly overridesLogLevel: boolean },
): Promise<void> {
  const machine = checkMachine(cluster, values.roles)
  // Machines that share an address are found again together, so that a reload can add one.
  const name = cluster.file.machines.find((one) => one === cluster.machine)?.name
  const format = values.logFormat === 'auto' ? (isatty(2) ? 'text' : 'json') : values.logFormat
  const log = loggerFor('run', values)
  const processes = new Processes({
    log,
    args: ['--log-format', format, ...(values.overridesLogLevel ? ['--log-level', values.logLevel] : [])],
    hooks: (child) => ({
      onLine(line, stream) {
        // A JSON record names its process already, and must stay valid JSON.
        if (format === 'text') writeLogLine(`${child.padEnd(9)} | ${line}\n`)
        else if (line.startsWith('{')) writeLogLine(`${line}\n`)
        else log[stream === 'stderr' ? 'warn' : 'info'](line, { process: child })
      },
    }),
  })
  const scope = openScope('run')
  let signal: NodeJS.Signals = 'SIGINT'
  scope.defer(() => processes.close(signal))
  // Without a child, nothing else keeps the supervisor running until a reload gives it one.
  const keepAlive = setInterval(() => {}, STOP_ALL_MS)
  scope.defer(() => clearInterval(keepAlive))
  const start = async () => {
    log.info('starting', { machine: machine.name, roles: machine.processes.map(({ role }) => role) })
    for (const warning of cluster.file.warnings) log.warn('review the cluster file', { reason: warning })
    await processes.change(machine.processes, cluster.file)
    return { machine: machine.name }
  }
  const chainId = chainIdOf(cluster)
  const reload = async (): Promise<void> => {
    try {
      const next = await openCluster({ path: cluster.file.path, machine: name }, process.env)
      const wanted = checkMachine(next, values.roles)
      await checkReload(wanted)
      if (chainId !== undefined && (chainIdOf(next) ?? chainId) !== chainId)
        throw new Fault(
          'options/config-file',
          `the cluster runs on chain ${chainId}, which a reload cannot change: correct chain, or restart if it was wrong before`,
        )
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
}

/** Returns undefined if `chain` names a file that this machine cannot read. Only masters need it. */
function chainIdOf({ file }: ClusterContext): bigint | undefined {
  try {
    return readChainId(file.chain)
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return undefined
  }
}
