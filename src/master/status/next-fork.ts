/**
 * Reports on the chain's rules, which are *trusted* if they are known to execute its blocks correctly. It
 * reports an upcoming fork for which this release has no trusted rules, as soon as the master learns of it,
 * and why the rules at the head are not trusted.
 */
import { describeFork, isTimeFork } from '#ethereum/chain/fork/rules.ts'
import { isTransientClientError } from '#master/client/transient-errors.ts'
import type { FollowerDeps } from '#master/deps.ts'
import type { PortablePolicy } from '#master/listing/policy.ts'
import type { MasterConditions } from '#master/metrics.ts'
import type { RulesTracker } from '#master/rules/chain-config.ts'
import type { ReportedState } from './reported-state.ts'

const CHECK_INTERVAL_MS = 5_000

export interface ForkParts {
  readonly deps: Pick<FollowerDeps, 'clock' | 'metrics'>
  readonly rules: RulesTracker
  readonly portable: Pick<PortablePolicy, 'unservedFork'>
  readonly reported: ReportedState
  readonly conditions: MasterConditions
}

/** Refreshes the node's fork schedule, probes its EVM when that is due, and updates the fork conditions, until the signal is aborted. */
export async function watchForks(parts: ForkParts, signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    reportForks(parts)
    await parts.deps.clock.sleep(CHECK_INTERVAL_MS, signal)
    await parts.rules.refresh().catch((error: unknown) => {
      if (!isTransientClientError(error)) throw error // the health checks report an unreachable node
    })
    await parts.rules.probe()
  }
}

/**
 * Updates the fork conditions, their metrics and the status. `missing` is a fork that the chain's config
 * schedules but the node does not, which suggests an outdated node. `ahead` lists the coming forks that would
 * end the trust in the rules, or portable calls.
 */
export function reportForks({ deps: { metrics }, rules, portable, reported, conditions }: ForkParts): void {
  const untrusted = rules.untrusted()
  const [missing] = rules.now().missingAtClient
  const untrustedAhead = rules.ahead()
  const unserved = portable.unservedFork({ isTrusted: untrusted === undefined, untrustedAhead })
  const ahead = unserved === undefined ? untrustedAhead : [...untrustedAhead, unserved]
  const [next] = ahead

  reported.setUntrustedRules(untrusted)
  conditions.set('fork/client-outdated', missing !== undefined, missing && { fork: describeFork(missing) })
  conditions.set('fork/ahead', next !== undefined, next && { fork: describeFork(next) })

  // `matched` counts the blocks in a row that the untrusted rules have executed correctly. An empty `remedy`
  // means that the chain has moved to rules that no release of Drover is meant to have.
  metrics.rulesMatched.set(untrusted?.matched ?? 0)
  metrics.rulesEnded.set(untrusted?.remedy === '' ? 1 : 0)
  metrics.callsMoveAtFork.set(unserved === undefined ? 0 : 1)
  metrics.unknownForkSeconds.set(ahead.find(isTimeFork)?.at ?? 0)
  metrics.unknownForkBlock.set(ahead.find((fork) => !isTimeFork(fork))?.at ?? 0)
}
