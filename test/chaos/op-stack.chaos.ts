/** Chaos scenario: runs the OP Stack comparison of test/e2e/chains/op-stack.ts against a real op-geth. */
import { messageOf } from '#lib/fault.ts'
import { needs } from '#test/support/prerequisites.ts'
import { integerFlag } from '#tools/flags.ts'
import type { ChaosScenario, ChaosOptions } from './chaos.ts'

export const scenario: ChaosScenario = {
  name: 'op-stack',
  summary: 'clusters follow a real op-geth from Bedrock to Jovian, through deposits, failures and reorgs',
  flags: ['blocks', 'seed'],
  checkFlags: parseFlags,
  missing: () => needs('op-geth').skip,
  async run({ quick, flags, log }) {
    const counts = { blocks: parseFlags({ quick, flags }).blocks, seed: flags['seed'] ?? '1' }
    const { runOpStack } = await import('#test/e2e/chains/op-stack.ts')
    const violations = await runOpStack(counts, log).then(
      () => [],
      (error: unknown) => [messageOf(error)],
    )
    return { verdict: `${counts.blocks} blocks of op-geth`, violations, counts }
  },
}

function parseFlags({ quick, flags }: Pick<ChaosOptions, 'quick' | 'flags'>) {
  return {
    blocks: integerFlag(flags, 'blocks', quick ? 70 : 1_000, 70),
  } as const
}
