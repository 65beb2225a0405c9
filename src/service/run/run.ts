/**
 * `drover run`: runs the processes that the cluster file assigns to this machine, and reloads the file on
 * SIGHUP. All processes start at once, because each waits for the others that it needs. A reload replaces them
 * one at a time.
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
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import { checkMachine, checkReload } from '#service/cluster-file/inputs.ts'
import { type ClusterContext, openCluster } from '#service/cluster-file/machine.ts'
import type { Process } from '#service/cluster-file/processes.ts'
import { combineRoles } from './combine.ts'
import { type ProcessList, readProcessLists, saveProcessList } from './process-list.ts'
import { nameOf, Processes, type Running, stopMsOf } from './processes.ts'
import { planRollout } from './rollout.ts'

type Settings = LogSettings & { readonly roles: string; readonly overridesLogLevel: boolean }

/** Runs this machine's part of a cluster until it is signalled. @throws Fault options/machine, options/config-file */
export async function runMachine(cluster: ClusterContext, values: Settings): Promise<void> {
  const machine = checkMachine(cluster, values.roles)
  const log = loggerFor('run', values)
  const name = ownNameIn(cluster)
  const chainId = chainIdOf(cluster)
  const saveList = (running: readonly Running[]): void =>
    saveProcessList(cluster.file.path, {
      machine: name,
      roles: values.roles,
      chainId,
      processes: running.map(({ role, roles, machine, fingerprint, child }) => ({
        role,
        roles,
        machine,
        fingerprint,
        name: child.name,
      })),
    })
  const processes = createProcesses(values, log, saveList)
  saveList([])

  const scope = openScope('run')
  let signal: NodeJS.Signals = 'SIGINT'
  scope.defer(() => processes.close(signal))

  // Keep the event loop alive even without a child, because a later reload may add one.
  const keepAlive = setInterval(() => {}, STOP_ALL_MS)
  scope.defer(() => clearInterval(keepAlive))

  const start = async () => {
    log.info('starting', { machine: machine.name, roles: machine.processes.map(({ role }) => role) })
    for (const warning of cluster.file.warnings) log.warn('review the cluster file', { reason: warning })
    await processes.change(combineRoles(machine.processes), cluster.file)
    return { machine: machine.name }
  }

  let reloads = 0
  const reload = async (): Promise<void> => {
    const own = ++reloads
    try {
      const next = await openCluster({ path: cluster.file.path, machine: name }, process.env)
      const wanted = checkMachine(next, values.roles)
      await checkReload(wanted)
      requireSameChain(chainId, next)

      // Give way to a reload that has read the file since, because its checks may have finished sooner.
      if (own !== reloads) return

      saveAccepted(next.file, process.env, log)
      const restarted = await processes.change(combineRoles(wanted.processes), next.file)
      if (restarted === undefined) log.info('the reload was interrupted by a signal')
      else log.info('reloaded the cluster file', { restarted })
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

/**
 * Checks the file as a reload would, and describes in lines of text what the reload would do.
 *
 * @throws Fault options/machine, options/config-file, options/keys
 */
export async function describeReload(cluster: ClusterContext, roles: string): Promise<string[]> {
  const wanted = checkMachine(cluster, roles)
  await checkReload(wanted)

  // Under systemd, two supervisors share the roles of a machine.
  const lists = readProcessLists(cluster.file.path).filter(
    (list) => list.machine === ownNameIn(cluster) && [list.roles, 'all'].includes(roles),
  )
  for (const { chainId } of lists) requireSameChain(chainId, cluster)

  if (lists.length === 0)
    return [
      'The file is valid. This user sees no running Drover, and drover run would:',
      ...describeSteps([], wanted.processes, cluster.file),
    ]

  // Leave out the roles of a supervisor that is stopped, or whose list only another user can read.
  const supervised = lists.flatMap((list) => checkMachine(cluster, list.roles).processes)
  const unseen = wanted.processes.filter((one) => !supervised.includes(one))
  const running = lists.flatMap(({ processes }) => processes)

  const steps = describeSteps(running, supervised, cluster.file)
  const lines = [
    `The file is valid. A reload would${steps.length > 0 ? ', one at a time:' : ' restart nothing.'}`,
    ...steps,
  ]
  if (unseen.length > 0)
    lines.push(
      `This user sees no supervisor of: ${unseen.map((one) => nameOf(one, cluster.file)).join(', ')}.`,
    )
  return lines
}

/** Describes each step of a rollout in a line. */
function describeSteps(
  running: ProcessList['processes'],
  wanted: readonly Process[],
  file: ClusterFile,
): string[] {
  return planRollout(running, combineRoles(wanted)).map(({ old, next }) => {
    const nextName = next && nameOf(next, file)
    if (old === undefined) return `  start ${nextName}`
    if (next === undefined) return `  stop ${old.name}`
    return old.name === nextName ? `  restart ${nextName}` : `  replace ${old.name} by ${nextName}`
  })
}

/**
 * Returns the name by which a reload finds this machine. If all machines of the file share a loopback address,
 * `cluster.machine` is a merge of them, and the name is undefined. The reload then merges them again, including any
 * that it adds.
 */
function ownNameIn({ file, machine }: ClusterContext): string | undefined {
  return file.machines.find((one) => one === machine)?.name
}

/** Creates the supervisor of this machine's processes, which merges their output into its own log. */
function createProcesses(
  values: Settings,
  log: Logger,
  onChange: (running: readonly Running[]) => void,
): Processes {
  const autoFormat = isatty(2) ? 'text' : 'json'
  const format = values.logFormat === 'auto' ? autoFormat : values.logFormat
  const args = ['--log-format', format]
  if (values.overridesLogLevel) args.push('--log-level', values.logLevel)

  return new Processes({
    log,
    args,
    onChange,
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
function requireSameChain(chainId: string | undefined, next: ClusterContext): void {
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
function chainIdOf({ file }: ClusterContext): string | undefined {
  try {
    return readChainId(file.chain)?.toString()
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return undefined
  }
}
