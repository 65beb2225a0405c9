/**
 * The threads of backfill, which fills a replica's block history with older blocks. A thread *prepares* a
 * range of blocks: it fetches and verifies them, and encodes the rows that the applier then stores.
 *
 * The threads start on demand and run at low priority. No range has a deadline, so a starved thread only
 * slows backfill down. A thread that fails is replaced for the next range.
 */
import { availableParallelism } from 'node:os'
import type { BackfillThreadData, BackfillMethods } from '#service/replica/workers/backfill.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { RangeWorkers } from '#replica/backfill/backfill.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { Store } from '#store/store.ts'
import { unlessClosed } from '#base/io/channel.ts'
import { ThreadPool } from '#service/runtime/threads/thread-pool.ts'

/**
 * The most backfill threads. Storing a range's rows takes the applier about a sixth of the time that a thread
 * needs to prepare them. Four threads can thus occupy 4 / 6 of the applier's time, and it needs the rest for
 * new blocks.
 */
const THREADS_MAX = 4
/**
 * The ranges in flight for each thread. With two, a thread has work while its first range is being stored.
 */
const RANGES_PER_THREAD = 2
/**
 * The size of a thread's young generation. It holds the objects of the blocks in flight, so that they need no
 * full garbage collection.
 */
const YOUNG_MB = 32

interface ThreadDeps {
  readonly store: Pick<Store, 'identity' | 'forks'>
  readonly sharedStatus: Pick<SharedStatus, 'forksRevision'>
}

/**
 * Creates the pool of backfill threads. Closing the scope stops the threads, and their unfinished ranges then
 * return no blocks.
 */
export function createBackfillThreads(
  options: BackfillThreadData['options'],
  { store, sharedStatus }: ThreadDeps,
  scope: Scope,
): RangeWorkers {
  const size = Math.min(THREADS_MAX, availableParallelism())
  const pool = new ThreadPool<BackfillMethods>({
    name: 'backfill',
    entry: new URL('./workers/backfill.ts', import.meta.url),
    size,
    data: (): Omit<BackfillThreadData, 'port'> => ({ options, identity: store.identity() }),
    resourceLimits: { maxYoungGenerationSizeMb: YOUNG_MB },
  })

  const release = (): void => void pool.stop()
  scope.signal.addEventListener('abort', release)

  return {
    rangesMax: RANGES_PER_THREAD * size,
    release,
    async prepare(job) {
      if (scope.signal.aborted) return { blocks: [] }

      const request = { job, revision: sharedStatus.forksRevision(), forks: store.forks() }
      try {
        return (await unlessClosed(pool.leastBusy().request('prepare', request))) ?? { blocks: [] }
      } catch (error) {
        return {
          blocks: [],
          failure: { code: faultCode(error) ?? 'thread/failed', reason: messageOf(error) },
        }
      }
    },
  }
}
