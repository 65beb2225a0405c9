/**
 * Keeps a starting master from taking the id of one that is running. Once a master starts a new run (epoch)
 * under an id, any other process with that id exits. So it first watches the feed until that process has
 * written no heartbeat or other record for a while.
 *
 * There is nothing to wait for if the other process announced its shutdown, or ran in this data directory,
 * whose lock this process now holds. A restart is therefore not delayed.
 */
import { orAborted } from '#base/lib/abort.ts'
import { openScope } from '#base/lib/scope.ts'
import { type FeedLink, isTransient } from '#master/feed/feed-link.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import type { FollowerDeps, FollowerOptions } from '#master/deps.ts'
import type { MasterConditions } from '#master/metrics.ts'

/** The number of heartbeat intervals for which the other process must be silent. */
const SILENT_HEARTBEATS = 5
/**
 * The same for a process that was seen running during the wait. It is higher, because a master backs off for up to 5 s
 * after an outage of the feed.
 */
const SILENT_HEARTBEATS_IF_SEEN_RUNNING = 15

interface WaitParts {
  readonly options: Pick<FollowerOptions, 'id' | 'heartbeatMs'>
  readonly deps: Pick<FollowerDeps, 'clock' | 'log'>
  readonly conditions: MasterConditions
  readonly link: FeedLink
  readonly readBack: Pick<ReadBack, 'otherHolder'>
}

/**
 * Resolves once no other process appears to be running with this master's id.
 *
 * @throws the errors of FeedLink.follow, and the signal's reason
 */
export async function waitForId(
  { options, deps, conditions, link, readBack }: WaitParts,
  signal: AbortSignal,
): Promise<void> {
  // `otherHolder` returns a value that changes with each record that another process writes under this id, or
  // undefined if there is no such process to wait for.
  let seen = readBack.otherHolder()
  if (seen === undefined) return

  deps.log.info('checking that no other master is running with this id', { id: options.id })
  const scope = openScope('wait for the id')
  try {
    scope.spawn('follow feed', (until) => link.follow(until))

    let silent = 0
    let needed = SILENT_HEARTBEATS
    while (seen !== undefined && silent < needed) {
      await Promise.race([deps.clock.sleep(options.heartbeatMs, signal), scope.failed])

      // Count an interval as silent only if the feed is reachable, because no master can write to it otherwise.
      // It must also have delivered all its records, because a throttled reader receives them late.
      const isAtEnd = await readsToEnd(link, signal)
      const now = readBack.otherHolder()
      silent = now === seen && isAtEnd && !conditions.has('feed/unreachable') ? silent + 1 : 0
      if (now !== seen && now !== undefined) {
        needed = SILENT_HEARTBEATS_IF_SEEN_RUNNING
        conditions.set('master/id-in-use', true, { id: options.id })
      }
      seen = now
    }
  } finally {
    await scope.close()
  }

  conditions.set('master/id-in-use', false)
}

/** Reads the feed to its end, and returns false if the connection has failed. `FeedLink.follow` reconnects. */
async function readsToEnd(link: FeedLink, signal: AbortSignal): Promise<boolean> {
  try {
    await orAborted(link.readToEnd(), signal)
    signal.throwIfAborted()
    return true
  } catch (error) {
    if (!isTransient(error)) throw error
    return false
  }
}
