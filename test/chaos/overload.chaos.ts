/** Chaos scenario: callers ask for more than the cluster can give, or attack it (P7). */
import { needs } from '#test/support/prerequisites.ts'
import { type FaultTable, procedures } from './chaos.ts'
import { overloadControlStore } from './control/overload.ts'
import { DOS_FAULTS } from './dos/paying-caller.ts'
import { catchUpInLittleMemory } from './generated-feed/catch-up.ts'
import { sendHeavyRequests } from './generated-feed/heavy.ts'
import { hostile } from './loopback/hostile.ts'
import { largeResponses } from './loopback/memory.ts'
import { neverRead } from './loopback/never-read.ts'
import { onLoopback } from './loopback/rig.ts'
import { manySubscribers } from './loopback/subscribers.ts'
import { cgroupsMissing } from './memory-cgroup.ts'

const withGeth = () => needs('geth').skip

export const overload: readonly FaultTable[] = [
  {
    name: 'callers',
    minutes: 6,
    missing: withGeth,
    ...onLoopback({ hostile, subscribers: manySubscribers, 'never-read': neverRead }),
  },
  { name: 'dos', minutes: 1, missing: withGeth, ...onLoopback(DOS_FAULTS) },
  {
    name: 'memory',
    minutes: 2,
    missing: () => cgroupsMissing() ?? withGeth(),
    ...onLoopback({ 'large-responses': largeResponses }),
  },
  {
    name: 'mainnet-size',
    minutes: 3,
    missing: cgroupsMissing,
    ...procedures({ heavy: sendHeavyRequests, 'catch-up': catchUpInLittleMemory }),
  },
  {
    name: 'control-memory',
    minutes: 1,
    missing: cgroupsMissing,
    ...procedures({ writes: overloadControlStore }),
  },
]
