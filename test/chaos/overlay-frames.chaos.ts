/** Ten million hostile frames at one member, in this process (gossip/testing/hostile.ts). */
import { setImmediate } from 'node:timers/promises'
import { installCommittedCore } from '#cli/shared/core.ts'
import { collectGarbage } from '#io/node/memory/memory.ts'
import { attack } from '#gossip/testing/hostile.ts'
import { wholeFlag } from '#tools/flags.ts'
import type { Fire } from './chaos.ts'

/** It catches a table without a limit, which the attack does not know of. */
const HEAP_GROWTH_MB_MAX = 64
const WEIGH_EVERY_TICKS = 20

export const fire: Fire = {
  name: 'overlay-frames',
  summary: 'peers with the secret send a member random and hostile frames',
  flags: ['frames', 'seed'],
  async run({ quick, flags, say }) {
    installCommittedCore()
    const frames = wholeFlag(flags, 'frames', quick ? 500_000 : 10_000_000)
    // Stack traces of refused frames would take a third of the time.
    using stack = new DisposableStack()
    stack.adopt(Error.stackTraceLimit, (limit) => (Error.stackTraceLimit = limit))
    Error.stackTraceLimit = 0
    const heaps = [heapMb()]
    let ticks = 0
    const most = await attack(frames, wholeFlag(flags, 'seed', 1), async (sent) => {
      await setImmediate() // for ctrl-C
      if (ticks++ % WEIGH_EVERY_TICKS !== 0) return
      heaps.push(heapMb())
      say(`${sent} frames, a heap of ${heaps.at(-1)} MB`)
    })
    const heapGrowthMb = Math.max(...heaps) - Math.min(...heaps)
    const violations = heapGrowthMb > HEAP_GROWTH_MB_MAX ? [`the heap grew: ${heaps.join(', ')} MB`] : []
    return { verdict: `${frames} frames`, violations, counts: { frames, ...most, heapGrowthMb } }
  },
}

function heapMb(): number {
  collectGarbage()
  return Math.round(process.memoryUsage().heapUsed / 1e6)
}
