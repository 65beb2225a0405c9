/** `drover control serve`: runs a standalone member of the control store. */
import { defineCommand } from '#cli/command.ts'
import { controlLimits } from '#cluster/control/client/limits.ts'
import { httpLimits } from '#base/io/node/http/limits.ts'
import { memoryLimits } from '#base/io/memory-guard.ts'
import { controlMemberLimits } from '#cluster/control/server/limits.ts'
import { gossipLimits } from '#cluster/gossip/limits.ts'
import { controlCommandOptions } from '#service/options/roles/control.ts'
import { runControlMember } from '#service/control/standalone-member.ts'

export const controlServeCommand = defineCommand({
  name: 'control serve',
  description:
    'The control store replicates API keys and the head records of gateway groups with Raft. Three members tolerate the loss of one (docs/operations/recovery.md#the-control-store).',
  examples: [
    'drover control serve --control-id 1 --control-datadir ./c1 \\\n    --control-initial-cluster 1=a:8670,2=b:8670,3=c:8670',
  ],
  featured: [
    'control-id',
    'control-datadir',
    'control-initial-cluster',
    'listen',
    'advertise',
    'control-host',
    'control-port',
    'control-token-file',
    'join',
    'secret-file',
  ],
  options: controlCommandOptions,
  limits: {
    ...controlLimits,
    ...controlMemberLimits,
    ...gossipLimits,
    ...memoryLimits,
    ...httpLimits,
    connectionsMax: {
      ...httpLimits.connectionsMax,
      value: controlMemberLimits.controlConnectionsMax.value,
      what: 'open HTTP connections, at most 90 % of the open file limit',
    },
  },
  run: runControlMember,
})
