/**
 * Handles a fork that the execution client has scheduled but this release does not support. The master warns
 * as soon as it learns of the fork.
 */
import { describeFork } from '#chain/fork/later-forks.ts'
import { isTransientClientError, type Session } from './session.ts'

const CHECK_INTERVAL_MS = 5_000

/** Refreshes the client's fork schedule and updates the fork conditions, until the signal is aborted. */
export async function watchForks(session: Session, signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    reportForks(session)
    await session.deps.clock.sleep(CHECK_INTERVAL_MS, signal)
    await session.rules?.refresh().catch((error: unknown) => {
      if (!isTransientClientError(error)) throw error // `pollClient` reports an unreachable client
    })
  }
}

function reportForks({ rules, conditions, deps }: Session): void {
  const { mismatch, missingAtClient: [missing] = [] } = rules?.now() ?? {}
  conditions.set('fork/mismatch', mismatch !== undefined, mismatch === undefined ? {} : { reason: mismatch })
  conditions.set('fork/client-outdated', missing !== undefined, missing && { fork: describeFork(missing) })
  const unknown = rules?.now().config.unknownForks ?? []
  const [next] = unknown
  conditions.set('fork/ahead', next !== undefined, next && { fork: describeFork(next) })
  deps.metrics.unknownForkSeconds.set(unknown.find(({ key }) => key.endsWith('Time'))?.at ?? 0)
  deps.metrics.unknownForkBlock.set(unknown.find(({ key }) => key.endsWith('Block'))?.at ?? 0)
}
