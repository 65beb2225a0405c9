/**
 * Describes the forks of a chain whose rules Drover does not trust, so that the node would have to serve
 * traces, fees and some calls. A fork is *unknown* if this release has no rules for it, and *untested* if its
 * rules have never run against a real node.
 */
import { lacksRules } from '#ethereum/chain/fork/fork-schedule.ts'
import { type ChainConfig, describeFork, hasReached, type ScheduledFork } from '#ethereum/chain/fork/rules.ts'
import type { ChainPoint } from '#ethereum/chain/fork/trust.ts'
import { LACKING_RULES_REMEDY } from '#master/rules/chain-config.ts'

/**
 * Names the active and upcoming forks that are unknown or untested, and what to do about them. Returns
 * undefined if there are none. The result reflects only what this release knows: a running cluster may still
 * trust such a fork, because it has verified the rules or is configured to.
 */
export function describeUntrustedForks(
  { unknownForks, untestedForks = [], json }: ChainConfig,
  head: ChainPoint,
): { readonly text: string; readonly remedy: string; readonly isActive: boolean } | undefined {
  const isActive = (fork: ScheduledFork): boolean => hasReached(head, fork)
  const unknown = unknownForks.filter(isActive)
  const untested = untestedForks.findLast(isActive)
  const upcoming = [...unknownForks, ...untestedForks].filter((fork) => !isActive(fork))

  const names = (forks: readonly ScheduledFork[]): string => forks.map(describeFork).join(', ')
  const ahead = `the node schedules ${names(upcoming)}, for which this release has no trusted rules`
  const reason =
    unknown.length > 0
      ? `this release does not know ${names(unknown)}`
      : untested && `the rules of ${describeFork(untested)} have never run against a real node`

  // If all active forks are trusted, only upcoming ones can need a warning.
  if (reason === undefined) {
    if (upcoming.length === 0) return undefined
    return {
      isActive: false,
      text: ahead,
      remedy: 'upgrade drover before that fork, or the node will serve traces, fees and some calls',
    }
  }

  return {
    isActive: true,
    text: `${reason}, so the node may have to serve traces, fees and some calls${upcoming.length > 0 ? `; ${ahead}` : ''}`,
    remedy: unknown.some((fork) => lacksRules(fork, json))
      ? LACKING_RULES_REMEDY
      : 'upgrade drover, or start the cluster and run drover compare --untrusted-rules (docs/operations/upgrade.md#prepare-for-a-hard-fork)',
  }
}
