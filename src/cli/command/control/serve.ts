/** `drover control serve`: a process that is only a member of the control store. */
import { defineCommand } from '#cli/command/command.ts'
import { httpOptions } from '#cli/process/http.ts'
import { runService } from '#cli/process/life/service.ts'
import { logOptions } from '#cli/process/logging.ts'
import { joinerFor } from '#cli/process/overlay/join.ts'
import { secretOptions } from '#cli/process/secret.ts'
import { tlsOptions } from '#cli/process/tls.ts'
import { controlLimits } from '#door/control/limits.ts'
import { doorLimits } from '#door/limits.ts'
import { httpLimits } from '#platform/http/limits.ts'
import { createProcessMemory, isAmple, keepHeapSmall } from '#platform/memory/memory.ts'
import { netLimits } from '#platform/net/limits.ts'
import { memoryLimits, memoryOptions } from '#ports/memory-guard.ts'
import { memberLimits } from '#roles/control/limits.ts'
import { memberOptions } from '#roles/control/options.ts'
import { overlayLimits } from '#roles/member/limits.ts'
import { overlayOptions } from '#roles/member/options.ts'

export const homeOptions = { ...secretOptions, ...tlsOptions, ...httpOptions, ...logOptions }

export const controlServeCommand = defineCommand({
  name: 'control serve',
  summary: 'runs a member of the control store',
  text: `
Three members agree on settings, generations and API keys while one of them is down (docs/control.md).
  drover control serve --control-id 1 --control-data ./c1 --control-founders 1=a:8670,2=b:8670,3=c:8670`,
  options: { ...memberOptions, ...overlayOptions, ...memoryOptions, ...homeOptions },
  limits: {
    ...controlLimits,
    ...memberLimits,
    ...overlayLimits,
    ...memoryLimits,
    ...httpLimits,
    connectionsMax: { ...httpLimits.connectionsMax, value: memberLimits.controlCallersMax.value },
    ...doorLimits,
    ...netLimits,
  },
  async run({ values }) {
    // A small heap costs a sixth of the CPU time under load.
    if (!isAmple(createProcessMemory({ maxBytes: values.memoryMaxBytes }))) keepHeapSmall()
    // Processes without a control store do not load its code.
    const { prepareMember } = await import('./member.ts')
    const { home, start } = prepareMember(values)
    const join = joinerFor(values, home)
    await runService(home, async () => {
      const started = await start()
      await join?.({ name: `control-${values.controlId}`, role: 'control', link: started.address })
      return started
    })
  },
})
