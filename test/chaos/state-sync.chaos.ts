/** Chaos scenario: runs the state sync steps of test/e2e/geth/attached/independence.ts at full size. */
import { messageOf } from '#lib/fault.ts'
import { runStateSyncSteps } from '#test/e2e/geth/attached/independence.ts'
import { needs } from '#test/support/prerequisites.ts'
import { integerFlag, choiceFlag } from '#tools/flags.ts'
import type { ChaosScenario, ChaosOptions } from './chaos.ts'

export const scenario: ChaosScenario = {
  name: 'state-sync',
  summary: 'replicas sync the state of a running geth through kills and a feed gap, then serve without it',
  flags: ['accounts', 'kills', 'requests', 'finds-by'],
  checkFlags: parseFlags,
  missing: () => needs('geth').skip,
  async run({ quick, flags, log }) {
    const counts = parseFlags({ quick, flags })
    const violations = await runStateSyncSteps(counts, async (name, step) =>
      log(`${name}: ${await step()}`),
    ).then(
      () => [],
      (error: unknown) => [messageOf(error)],
    )
    return {
      verdict: `${counts.accounts} accounts, ${counts.requests} requests without the execution client`,
      violations,
      counts,
    }
  },
}

function parseFlags({ quick, flags }: Pick<ChaosOptions, 'quick' | 'flags'>) {
  return {
    accounts: integerFlag(flags, 'accounts', quick ? 10_000 : 100_000),
    kills: integerFlag(flags, 'kills', quick ? 1 : 8),
    requests: integerFlag(flags, 'requests', quick ? 400 : 100_000),
    discovery: choiceFlag(flags, 'finds-by', ['options', 'gossip']) ?? 'options',
  } as const
}
