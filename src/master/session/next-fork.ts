/**
 * Reports on the chain's rules: an upcoming fork for which this release has no trusted rules, as soon as the master
 * learns of it, and why the rules at the head are not trusted.
 */
import { describeFork, isTimeFork } from '#ethereum/chain/fork/rules.ts'
import { isTransientClientError } from '#master/client/transient-errors.ts'
import type { Session } from './session.ts'

const CHECK_INTERVAL_MS = 5_000

/** Refreshes the node's fork schedule and updates the fork conditions, until the signal is aborted. */
export async function watchForks(session: Session, signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    reportForks(session)
    await session.deps.clock.sleep(CHECK_INTERVAL_MS, signal)
    await session.rules?.refresh().catch((error: unknown) => {
      if (!isTransientClientError(error)) throw error // `pollClient` reports an unreachable node
    })
  }
}

/** Updates the fork conditions, their metrics and the status. */
export function reportForks(session: Session): void {
  const { rules, conditions, deps } = session
  if (rules === undefined) return
  const untrusted = rules.untrusted()
  const [missing] = rules.now().missingAtClient
  const ahead = rules.ahead()
  const [next] = ahead
  session.untrustedRules = untrusted
  const { reason = '', remedy = '', matched = 0 } = untrusted ?? {}
  conditions.set('fork/no-rules', untrusted !== undefined, untrusted && { reason, remedy })
  conditions.set('fork/client-outdated', missing !== undefined, missing && { fork: describeFork(missing) })
  conditions.set('fork/ahead', next !== undefined, next && { fork: describeFork(next) })
  deps.metrics.rulesMatched.set(matched)
  deps.metrics.rulesEnded.set(untrusted?.remedy === '' ? 1 : 0)
  deps.metrics.unknownForkSeconds.set(ahead.find(isTimeFork)?.at ?? 0)
  deps.metrics.unknownForkBlock.set(ahead.find((fork) => !isTimeFork(fork))?.at ?? 0)
}
