/**
 * `drover maintain`: runs a command that takes a node out of service, such as a restart. It first acquires a
 * *maintenance lease* from the node's master. The master grants that permission only if another node is
 * serving, and no other node is under maintenance.
 */
import type { ClusterContext } from '#service/cluster-file/machine.ts'
import { formatColumns } from '#service/options/format.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { resolveSecret, secretOptions } from '#service/runtime/credentials/secret.ts'
import { Fault } from '#base/lib/fault.ts'
import type { OptionTable } from '#base/lib/options.ts'
import type { MaintenanceStatus } from '#master/maintenance/maintenance.ts'
import { defineCommand } from '#cli/command.ts'
import {
  acquireLease,
  runCommand,
  endMaintenance,
  createMaintenanceClient,
} from '#service/master/maintenance.ts'

/**
 * Without `--reason`, the command line is recorded as the reason for the lease, and is cut to this length.
 */
const REASON_CHARACTERS_MAX = 200

const options = {
  masterUrl: {
    flag: 'master',
    type: 'text',
    address: 'master',
    default: 'http://127.0.0.1:8640',
    value: 'url',
    help: "HTTP address of the node's master",
  },
  reason: {
    flag: 'reason',
    type: 'text',
    value: 'text',
    help: 'Reason to record in the logs of the other masters (default: the command)',
  },
  waitMs: {
    flag: 'wait',
    type: 'duration',
    default: '0s',
    min: 0,
    max: 86_400_000,
    help: 'How long to keep retrying if the lease is denied',
  },
  alarmAfterMs: {
    flag: 'alert-after',
    type: 'duration',
    default: '1h',
    min: 1_000,
    max: 604_800_000,
    help: 'Raise an alert if the maintenance takes longer than this. The lease stays open',
  },
  override: {
    flag: 'force',
    type: 'switch',
    help: 'Proceed even if no other node is available. Callers may see a stale head',
  },
  release: {
    flag: 'release',
    type: 'text',
    value: 'lease',
    help: 'Release a lease whose command is no longer running. "findings" instead returns the calls that have differed from the node to the replicas',
  },
  status: { flag: 'status', type: 'switch', help: 'Show the open leases and the state of each node' },
} as const satisfies OptionTable

export const maintainCommand = defineCommand({
  name: 'maintain',
  description:
    "Acquires a maintenance lease, runs the command, waits for the node to serve again, and exits with the command's exit code. The lease requires that another node is at the head and none is under maintenance. If it is denied, the exit code is 75.",
  operands: '[-- <command>]',
  examples: [
    'drover maintain --wait 10m -- systemctl restart geth',
    'drover maintain --master http://127.0.0.1:8640 --status',
    'drover maintain --release findings',
  ],
  options: { ...options, ...secretOptions },
  async run({ values, operands, origins, cluster }) {
    if (operands.length > 0 && (values.status || values.release !== undefined))
      throw new Fault(
        'options/invalid',
        '--status and --release run no command: remove the flag or the command',
      )

    installPrebuiltWasm() // authentication needs its hash functions
    const master = createMaintenanceClient(values.masterUrl, resolveSecret(values))

    if (values.status) {
      process.stdout.write(renderStatus(await master.status()))
      return
    }

    if (values.release === 'findings') {
      const count = await master.clearFindings()
      process.stdout.write(`findings ended: ${count}. A difference that persists will be found again\n`)
      return
    }

    if (values.release !== undefined) {
      const ended = await master.post({ action: 'release', lease: values.release })
      if (!ended.ok) throw new Fault('maintain/rejected', ended.reason)
      return
    }

    if (operands.length === 0)
      throw new Fault('options/missing', 'no command to run; usage: drover maintain --master URL -- COMMAND')
    if (cluster !== undefined && origins.masterUrl === 'cluster file') requireOwnMaster(cluster)

    const { alarmAfterMs, override } = values
    const reason = values.reason ?? operands.join(' ').slice(0, REASON_CHARACTERS_MAX)
    const lease = await acquireLease(
      master,
      { action: 'begin', reason, alarmAfterMs, override },
      values.waitMs,
    )
    process.exitCode = await runCommand(operands, lease, master)
    await endMaintenance(lease, master)
  },
})

/**
 * Checks that this machine runs a master, before a lease is requested from the master that the cluster file
 * implies. A lease covers the node of the master that grants it, so another machine's master would protect
 * the wrong node.
 *
 * @throws Fault options/machine if the cluster file has no master on this machine
 */
function requireOwnMaster({ file, machine }: ClusterContext): void {
  if (file.machines.length === 0 || machine?.roles.includes('master')) return

  const names = file.machines.filter(({ roles }) => roles.includes('master')).map(({ name }) => name)
  throw new Fault(
    'options/machine',
    `${machine?.name ?? 'this machine'} runs no master: run this on the machine of the node, ${names.join(' or ')}, or name its master with --master`,
  )
}

/** Formats the open leases, the state of each master's node, and the state of the upkeep tasks for this master's node. */
function renderStatus({ open, masters, clientCare }: MaintenanceStatus): string {
  const leases = open.map(
    ({ lease, holder, client, reason, tooFewClients }) =>
      `${lease}  ${holder} (node ${client}): ${reason}${tooFewClients ? '  WARNING: too few other nodes are serving' : ''}`,
  )

  return [
    open.length === 0 ? 'no node is under maintenance' : 'under maintenance',
    ...leases,
    '',
    ...formatColumns([
      ['master', 'node', 'state'],
      ...masters.map(({ master, client, reason }) => [master, client, reason ?? 'serving']),
    ]),
    '',
    ...clientCare.map(({ task, state }) => `${task} of this master's node: ${state}`),
  ].join('\n')
}
