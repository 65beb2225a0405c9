/** `drover run`: supervises the processes that the cluster file assigns to this machine. */
import { defineCommand } from '#cli/command.ts'
import { logOptions } from '#service/runtime/output/logging.ts'
import { Fault } from '#base/lib/fault.ts'
import { describeReload, runMachine } from '#service/run/run.ts'

export const runCommand = defineCommand({
  name: 'run',
  description:
    'Starts the roles that the cluster file (default: /etc/drover/drover.yaml) assigns to this machine, and restarts any that exits. The machine is found by its host name or an address, or named with --machine. SIGTERM drains and stops the roles in order. SIGHUP reads the file again, and restarts the roles whose options, secrets or certificates have changed, one at a time. While the file has a mistake, its last accepted version applies.',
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
      help: 'List what a reload would restart, or fail if it would reject the file',
    },
    ...logOptions,
  },
  async run({ values, origins, cluster }) {
    if (cluster === undefined)
      throw new Fault(
        'options/config-file',
        'drover run needs a cluster file: write one with drover init, or name it with --config',
      )

    if (values.isDryRun) process.stdout.write(`${(await describeReload(cluster, values.roles)).join('\n')}\n`)
    else await runMachine(cluster, { ...values, overridesLogLevel: origins.logLevel === 'flag' })
  },
})
