/** The smallest form of each benchmark. The nightly job runs them only to see that they still work. */
import type { Need } from '#test/support/prerequisites.ts'

export interface SmallestForm {
  /** The flags that follow `--quick`. */
  readonly flags: string
  /** What it needs that `npm run setup:peers` cannot install. */
  readonly needs?: readonly Need[]
}

/** A benchmark has a second form if only a part of it has such needs. */
export const BENCHMARKS: Readonly<Record<string, readonly SmallestForm[]>> = {
  blocks: [{ flags: '--only 19933122', needs: ['mainnet-blocks'] }],
  'catch-up': [{ flags: '--slots 20000' }],
  chains: [{ flags: '' }],
  cold: [{ flags: '--rounds 1' }],
  elastic: [{ flags: '--rounds 1' }],
  'first-publisher': [{ flags: '--feed embedded' }],
  history: [{ flags: '--rounds 1' }],
  idle: [{ flags: '' }],
  portable: [{ flags: '--rounds 1' }],
  precompiles: [{ flags: '--only modexp', needs: ['precompiles'] }],
  proxies: [{ flags: '' }],
  rates: [{ flags: '--rates 0,100 --rounds 1' }],
  reads: [{ flags: '' }],
  regression: [{ flags: '--rounds 1' }],
  reth: [{ flags: '--rounds 1', needs: ['reth-binary'] }],
  scale: [{ flags: '--sizes 0.02 --blocks 2' }],
  workload: [
    { flags: '--rounds 1 --only heads,mix,saturation,latency,randomTrace' },
    { flags: '--rounds 1 --only mainnetCalls', needs: ['mainnet-blocks'] },
  ],
}
