/**
 * Retries for snapshot jobs. They take hours, and would have to start over if the feed or the repository, the
 * storage that holds snapshots, were unavailable for a moment.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { TrimmableLog } from '#base/io/record-log/record-log.ts'
import type { ObjectStore } from '#base/io/storage/object-store.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'

/**
 * Maximum number of retries. With their pauses they take about 60 × 15 s = 15 minutes. They are counted
 * rather than timed, because a deadline could pass while the process is stalled.
 */
const RETRIES_MAX = 60
const PAUSE_MS = 15_000
const TRANSIENT = /^(snapshot\/(storage|busy)|feed\/(lost|closed|overloaded|topic-missing)|net\/unreachable)$/

/** Runs a request, and repeats it after a transient Fault. If `only` is given, only that code is retried. */
export type Retry = <T>(request: () => Promise<T>, only?: FaultCode) => Promise<T>

/**
 * Creates a function that repeats a request while the repository is unreachable or locked, or the feed is unreachable.
 * It throws the last Fault once the retries are used up or the signal aborts.
 */
export function createRetry(
  { clock, log }: { readonly clock: Pick<Clock, 'sleep'>; readonly log: Logger },
  signal: AbortSignal,
): Retry {
  return async (request, only) => {
    for (let retries = 0; ; retries++) {
      try {
        return await request()
      } catch (error) {
        const code = faultCode(error)
        const isTransient = only === undefined ? TRANSIENT.test(code ?? '') : code === only
        if (!isTransient || retries === RETRIES_MAX || signal.aborted) throw error

        if (retries === 0) {
          const reason = messageOf(error)
          if (code === 'snapshot/busy') log.warn('snapshot repository is locked: waiting', { reason })
          else log.warn('snapshot repository or feed is unavailable: retrying', { reason })
        }
        await clock.sleep(PAUSE_MS, signal).catch(() => Promise.reject(error))
      }
    }
  }
}

/**
 * Retries only the requests that list, read or write chunks. The first request of every job is for a lock or
 * for a snapshot's manifest, so a wrong address still fails at once.
 *
 * A deletion or the write of a manifest must not be retried here. It is safe only while the job holds the
 * repository's lock, which may have expired by the time of the retry.
 */
export function withChunkRetries(objects: ObjectStore, retry: Retry): ObjectStore {
  const send = <T>(name: string, request: () => Promise<T>): Promise<T> =>
    name.startsWith('chunks') ? retry(request) : request()
  return {
    ...objects,
    list: (folder) => send(folder, () => objects.list(folder)),
    get: (name) => send(name, () => objects.get(name)),
    put: (name, bytes) => send(name, () => objects.put(name, bytes)),
  }
}

/**
 * Opens a feed whose reads are retried on a new connection. The first connection attempt is not retried, so
 * that a wrong address fails at once. A trim is not retried either, because it relies on a lock. A request
 * throws Fault feed/replaced if the feed was recreated.
 */
export async function openWithReadRetries(
  connect: () => Promise<TrimmableLog>,
  retry: Retry,
): Promise<TrimmableLog> {
  let log = await connect()
  let hasFailed = false
  const identity = await log.identity()

  /** Runs a request, after reconnecting if the previous one has failed. */
  const send = async <T>(request: () => Promise<T>): Promise<T> => {
    try {
      if (hasFailed) {
        await log.close()
        log = await connect()
        if ((await log.identity()) !== identity)
          throw new Fault('feed/replaced', 'the feed was recreated during this run: try again')
        hasFailed = false
      }
      return await request()
    } catch (error) {
      hasFailed = true
      throw error
    }
  }

  return {
    identity: async () => identity,
    bounds: () => retry(() => send(() => log.bounds())),
    read: (from, options) => retry(() => send(() => log.read(from, options))),
    segments: () => retry(() => send(() => log.segments())),
    trim: (before) => send(() => log.trim(before)),
    append: (records) => send(() => log.append(records)),
    tail: (from, signal) => log.tail(from, signal),
    close: () => log.close(),
  }
}
