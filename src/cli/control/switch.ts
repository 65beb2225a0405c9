/** `drover switch`: the gateways of a front go over to another feed. */
import { defineCommand } from '#cli/shared/command.ts'
import { loggerFor } from '#cli/shared/logging.ts'
import { switchFeed } from '#gateway/group/store.ts'
import { createClock } from '#io/node/clock/clock.ts'
import type { OptionTable } from '#lib/options.ts'
import { frontOptions } from '#gateway/group/options.ts'
import { clientOptions, say } from './client-command.ts'
import { frontIn, wrong } from './options.ts'

const options = {
  generation: { flag: 'generation', type: 'integer', min: 1, value: 'N', help: 'the generation to serve' },
  cluster: { flag: 'cluster', type: 'text', value: 'ID', help: 'the cluster to serve' },
  group: { ...frontOptions.group, help: 'the --group of the gateways' },
  timeoutMs: {
    flag: 'timeout',
    type: 'duration',
    default: '60s',
    min: 1,
    help: 'how long to wait for that feed to reach the served head',
  },
  isForced: {
    flag: 'force',
    type: 'switch',
    help: 'do not compare that feed with the served head: users may see the head go back',
  },
  ...clientOptions,
} as const satisfies OptionTable

export const switchCommand = defineCommand({
  name: 'switch',
  summary: 'lets the gateways serve another generation or cluster, without a step back of the head',
  text: `
The gateways need --control, and links to the replicas of both feeds (docs/gateways.md). The command returns when no request is bound to the old feed any more.
  drover switch --generation 2 --control 127.0.0.1:8670`,
  options,
  async run({ values }) {
    if ((values.generation ?? values.cluster) === undefined)
      throw wrong('name the feed to serve: give --generation, --cluster or both')
    const group = frontIn(values.group)
    const { openControl } = await import('./open.ts')
    const control = openControl(values, loggerFor('switch', { logLevel: 'warn', logFormat: 'auto' }))
    try {
      const waits = (why: string): void => say([`waiting: ${why}`])
      const { feed } = await switchFeed({ ...values, group }, { control, clock: createClock(), waits })
      say([`the gateways serve ${feed}`])
    } finally {
      control.close()
    }
  },
})
