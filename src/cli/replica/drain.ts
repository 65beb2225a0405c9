/** `drover drain`: a replica ends, or renews its answer threads, and no request fails. */
import { sendOrder } from './replica-orders.ts'
import type { OptionTable } from '#lib/options.ts'
import { defineCommand } from '#cli/shared/command.ts'

const options = {
  dataPath: {
    flag: 'datadir',
    type: 'text',
    required: true,
    value: 'DIR',
    help: 'the folder that the replica was started with',
  },
  threadsOnly: {
    flag: 'threads-only',
    type: 'switch',
    help: 'replace the answer threads one after the other; the replica continues',
  },
} as const satisfies OptionTable

export const drainCommand = defineCommand({
  name: 'drain',
  summary: 'ends a replica of this machine without a failed request',
  text: `
The replica tells gateways and load balancers (/ready is 503), answers its open requests and ends. The command returns after that.
  drover drain --datadir ./r1`,
  options,
  async run({ values }) {
    await sendOrder(values.dataPath, values.threadsOnly ? 'renew' : 'drain')
    process.stdout.write(values.threadsOnly ? 'the answer threads are new\n' : 'the replica has ended\n')
  },
})
