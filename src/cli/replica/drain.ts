/** `drover drain`: stops a running replica, or restarts its RPC threads, without failing any request. */
import { sendAdminCommand } from './admin-commands.ts'
import type { OptionTable } from '#lib/options.ts'
import { defineCommand } from '#cli/shared/command.ts'
import { datadirOption } from '#cli/shared/options/datadir.ts'

const options = {
  dataPath: datadirOption('Data directory of the running replica'),
  threadsOnly: {
    flag: 'threads-only',
    type: 'switch',
    help: 'Restart the RPC threads one at a time, and keep the replica running',
  },
} as const satisfies OptionTable

export const drainCommand = defineCommand({
  name: 'drain',
  description:
    'The replica reports to gateways and load balancers that it is not ready, finishes its open requests, and exits. Run this on the same machine; it returns when the replica has stopped.',
  examples: ['drover drain --datadir ./r1'],
  options,
  async run({ values }) {
    await sendAdminCommand(values.dataPath, values.threadsOnly ? 'renew' : 'drain')
    process.stdout.write(values.threadsOnly ? 'RPC threads restarted\n' : 'replica stopped\n')
  },
})
