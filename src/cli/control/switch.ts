/** `drover switch`: switches a gateway group to another feed without moving the served head backwards. */
import { defineCommand } from '#cli/command.ts'
import { loggerFor } from '#service/runtime/output/logging.ts'
import { switchFeed } from '#gateway/group/store.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import type { OptionTable } from '#base/lib/options.ts'
import { gatewayGroupOptions } from '#gateway/group/options.ts'
import { printLines } from './client-command.ts'
import { clientOptions, parseGroupName, controlOptionError } from '#service/options/roles/control.ts'

const options = {
  generation: { flag: 'generation', type: 'integer', min: 1, value: 'n', help: 'Generation to serve' },
  cluster: { flag: 'cluster', type: 'text', value: 'id', help: 'Cluster to serve' },
  group: { ...gatewayGroupOptions.group, help: 'Gateway group to switch' },
  timeoutMs: {
    flag: 'timeout',
    type: 'duration',
    default: '60s',
    min: 1,
    help: 'How long to wait for the new feed to reach the served head',
  },
  isForced: {
    flag: 'force',
    type: 'switch',
    help: 'Skip the comparison with the served head, and let a new gateway coordinate if all earlier ones are gone. Callers may see the head move backwards',
  },
  ...clientOptions,
} as const satisfies OptionTable

export const switchCommand = defineCommand({
  name: 'switch',
  description:
    'The head does not move backwards, except with --force. The gateways need --control, and links to the replicas of both feeds (docs/concepts/guarantees.md#one-head). Returns when no request uses the old feed any more.',
  examples: ['drover switch --generation 2 --control 127.0.0.1:8670'],
  options,
  async run({ values }) {
    if ((values.generation ?? values.cluster) === undefined && values.isForced !== true)
      throw controlOptionError('no feed to switch to: pass --generation, --cluster or both')
    const group = parseGroupName(values.group)

    const { openControl } = await import('#service/control/open.ts')
    const control = openControl(values, loggerFor('switch', { logLevel: 'warn', logFormat: 'auto' }))
    try {
      const printWaiting = (reason: string): void => printLines([`waiting: ${reason}`])
      const { feed } = await switchFeed(
        { ...values, group },
        { control, clock: createClock(), onWaiting: printWaiting },
      )
      printLines([`the gateways serve ${feed}`])
    } finally {
      control.close()
    }
  },
})
