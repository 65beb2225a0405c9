/**
 * Keeps a starting master from taking the id of one that is running. Claiming an epoch makes the previous holder of
 * the id exit, so a master first watches the feed until that holder has been silent for a while.
 *
 * There is nothing to wait for if the holder announced its shutdown, or ran in this data directory, whose lock this
 * process now holds. A restart is therefore not delayed.
 */
import { openScope } from '#base/lib/scope.ts'
import type { FeedLink } from '#master/feed/feed-link.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import type { FollowerDeps, FollowerOptions } from '#master/deps.ts'
import type { MasterConditions } from '#master/metrics.ts'

const SILENT_HEARTBEATS = 5
/** A holder that was seen running gets longer, because it backs off for up to 5 s after an outage of the feed. */
const SILENT_HEARTBEATS_OF_LIVE_HOLDER = 15

interface WaitParts {
  readonly options: Pick<FollowerOptions, 'id' | 'heartbeatMs'>
  readonly deps: Pick<FollowerDeps, 'clock' | 'log'>
  readonly conditions: MasterConditions
  readonly link: FeedLink
  readonly readBack: ReadBack
}

/** @throws the errors of FeedLink.follow, and the signal's reason */
export async function waitForId(
  { options, deps, conditions, link, readBack }: WaitParts,
  signal: AbortSignal,
): Promise<void> {
  let seen = readBack.otherHolder()
  if (seen === undefined) return
  deps.log.info('checking that no other master is running with this id', { id: options.id })
  const scope = openScope('wait for the id')
  try {
    scope.spawn('follow feed', (until) => link.follow(until))
    for (let silent = 0, needed = SILENT_HEARTBEATS; seen !== undefined && silent < needed; ) {
      await Promise.race([deps.clock.sleep(options.heartbeatMs, signal), scope.failed])
      const now = readBack.otherHolder()
      silent = now === seen && !conditions.has('feed/unreachable') ? silent + 1 : 0
      if (now !== seen && now !== undefined) {
        needed = SILENT_HEARTBEATS_OF_LIVE_HOLDER
        conditions.set('master/id-in-use', true, { id: options.id })
      }
      seen = now
    }
  } finally {
    await scope.close()
  }
  conditions.set('master/id-in-use', false)
}
