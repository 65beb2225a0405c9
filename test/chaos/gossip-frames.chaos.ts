/**
 * Chaos scenario: fuzzes one gossip member with ten million hostile frames, in this process
 * (gossip/testing/fuzz.ts).
 */
import { setImmediate } from 'node:timers/promises'
import { installCommittedWasm } from '#runtime/wasm.ts'
import { collectGarbage } from '#io/node/memory/memory.ts'
import { fuzzMember } from '#gossip/testing/fuzz.ts'
import { integerFlag } from '#tools/flags.ts'
import type { ChaosScenario } from './chaos.ts'

/** Catches an unbounded table that the fuzzer's own checks do not cover. */
const HEAP_GROWTH_MB_MAX = 64
const HEAP_SAMPLE_TICKS = 20

export const scenario: ChaosScenario = {
  name: 'gossip-frames',
  summary: 'authenticated peers send a gossip member random and hostile frames',
  flags: ['frames', 'seed'],
  async run({ quick, flags, log }) {
    installCommittedWasm()
    const frames = integerFlag(flags, 'frames', quick ? 500_000 : 10_000_000)
    // Capturing stack traces for rejected frames would take a third of the run time.
    using stack = new DisposableStack()
    stack.adopt(Error.stackTraceLimit, (limit) => (Error.stackTraceLimit = limit))
    Error.stackTraceLimit = 0
    const heaps = [heapMb()]
    let ticks = 0
    const most = await fuzzMember(frames, integerFlag(flags, 'seed', 1), async (sent) => {
      await setImmediate() // yield, so that Ctrl-C works
      if (ticks++ % HEAP_SAMPLE_TICKS !== 0) return
      heaps.push(heapMb())
      log(`${sent} frames, a heap of ${heaps.at(-1)} MB`)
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
