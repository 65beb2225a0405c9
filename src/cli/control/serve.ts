/** `drover control serve`: runs a standalone member of the control store. */
import { defineCommand } from '#cli/shared/command.ts'
import { runService } from '#cli/shared/service.ts'
import { logOptions } from '#cli/shared/logging.ts'
import { prepareJoin } from '#cli/gossip/join.ts'
import { secretOptions } from '#cli/shared/secret.ts'
import { tlsOptions } from '#cli/shared/tls.ts'
import { controlLimits } from '#control/client/limits.ts'
import { httpLimits } from '#io/node/http/limits.ts'
import { createProcessMemory, hasAmpleMemory, keepHeapSmall } from '#io/node/memory/memory.ts'
import { memoryLimits, memoryOptions } from '#io/memory-guard.ts'
import { controlMemberLimits } from '#control/server/limits.ts'
import { memberOptions } from '#control/server/options.ts'
import { gossipLimits } from '#gossip/limits.ts'
import { gossipOptions } from '#gossip/options.ts'

export const runtimeOptions = { ...secretOptions, ...tlsOptions, ...logOptions }

export const controlServeCommand = defineCommand({
  name: 'control serve',
  description:
    'The control store replicates settings, generations and API keys with Raft. Three members tolerate the loss of one (docs/control.md).',
  examples: [
    'drover control serve --control-id 1 --control-datadir ./c1 \\\n    --control-initial-cluster 1=a:8670,2=b:8670,3=c:8670',
  ],
  featured: [
    'control-id',
    'control-datadir',
    'control-initial-cluster',
    'control-listen',
    'control-host',
    'control-port',
    'control-token-file',
    'join',
    'secret-file',
  ],
  options: { ...memberOptions, ...gossipOptions, ...memoryOptions, ...runtimeOptions },
  limits: {
    ...controlLimits,
    ...controlMemberLimits,
    ...gossipLimits,
    ...memoryLimits,
    ...httpLimits,
    connectionsMax: { ...httpLimits.connectionsMax, value: controlMemberLimits.controlConnectionsMax.value },
  },
  async run({ values }) {
    // A small heap costs a sixth of the CPU time under load, so use one only if memory is scarce.
    if (!hasAmpleMemory(createProcessMemory({ maxBytes: values.memoryMaxBytes }))) keepHeapSmall()
    // Imported lazily, so that processes without a control store do not load its code.
    const { prepareMember } = await import('./member.ts')
    const { runtime, start } = prepareMember(values)
    const join = prepareJoin(values, runtime)
    await runService(runtime, async () => {
      const started = await start()
      await join?.({ name: `control-${values.controlId}`, role: 'control', link: started.address })
      return started
    })
  },
})
