/**
 * Handles a fork that the execution client has scheduled but this release does not support. The master warns
 * as soon as it learns of the fork, and follows the chain only up to the last block before it.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import { describeFork } from '#chain/fork/later-forks.ts'
import { hasReached, type ScheduledFork } from '#chain/fork/rules.ts'
import { Fault } from '#lib/fault.ts'
import { fetchHead } from '#master/client/fetch.ts'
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

/**
 * Returns `head`, or the last block before an unsupported fork if `head` is past one. Later blocks are not
 * decoded, because their format may have changed.
 *
 * @throws Fault master/client-error, and the errors of ExecutionClient.request
 */
export async function lastSupportedBlock(
  session: Session,
  head: BlockRef & { readonly timestamp: number },
): Promise<BlockRef> {
  const fork = session.rules?.now().config.unknownForks.find((one) => hasReached(head, one))
  const last = fork === undefined ? head : await lastBefore(session, fork, head.number)
  session.unsupportedFork = fork
  reportForks(session)
  return last
}

/**
 * Finds the last block before a fork. It searches backwards exponentially and then bisects, because the
 * client may have pruned old blocks.
 */
async function lastBefore({ deps }: Session, fork: ScheduledFork, reached: number): Promise<BlockRef> {
  let [before, after]: [BlockRef | undefined, number] = [undefined, reached]
  while (before?.number !== after - 1) {
    const number: number =
      before === undefined ? Math.max(0, 2 * after - reached - 1) : Math.floor((before.number + after) / 2)
    const block = after === 0 ? undefined : await fetchHead(deps.client, number)
    if (block?.number !== number)
      throw new Fault('master/client-error', `the execution client has no block before ${describeFork(fork)}`)
    if (hasReached(block, fork)) after = number
    else before = block
  }
  return before
}

function reportForks({ rules, unsupportedFork, conditions, deps }: Session): void {
  const { mismatch, missingAtClient: [missing] = [] } = rules?.now() ?? {}
  conditions.set('fork/mismatch', mismatch !== undefined, mismatch === undefined ? {} : { reason: mismatch })
  conditions.set('fork/client-outdated', missing !== undefined, missing && { fork: describeFork(missing) })
  const unknown = rules?.now().config.unknownForks ?? []
  const [next] = unknown
  conditions.set(
    'fork/ahead',
    next !== undefined && unsupportedFork === undefined,
    next && { fork: describeFork(next) },
  )
  conditions.set(
    'fork/stopped',
    unsupportedFork !== undefined,
    unsupportedFork && { fork: describeFork(unsupportedFork) },
  )
  deps.metrics.unknownForkSeconds.set(unknown.find(({ key }) => key.endsWith('Time'))?.at ?? 0)
  deps.metrics.unknownForkBlock.set(unknown.find(({ key }) => key.endsWith('Block'))?.at ?? 0)
}
