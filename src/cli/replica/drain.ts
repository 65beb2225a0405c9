/** `drover drain`: stops a running replica without failing any request. */
import { requestDrain } from '#service/replica/drain-request.ts'
import type { OptionTable } from '#base/lib/options.ts'
import { defineCommand } from '#cli/command.ts'
import { datadirOption } from '#service/options/datadir.ts'

const options = {
  dataPath: datadirOption('Data directory of the running replica'),
} as const satisfies OptionTable

export const drainCommand = defineCommand({
  name: 'drain',
  description:
    'The replica reports to gateways and load balancers that it is not ready, finishes its open requests, and exits. Run this on the same machine; it returns when the replica has stopped.',
  examples: ['drover drain --datadir ./r1'],
  options,
  async run({ values }) {
    await requestDrain(values.dataPath)
    process.stdout.write('replica stopped\n')
  },
})
