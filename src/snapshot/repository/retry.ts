/** Retries for jobs that take hours, and would have to start over if the repository were unavailable for a moment. */
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { ObjectStore } from '#io/storage/object-store.ts'
import { faultCode, messageOf } from '#lib/fault.ts'

/** Together about 15 minutes. A deadline would pass while the process is stalled. */
const [RETRIES_MAX, PAUSE_MS] = [60, 15_000]

export type Retry = <T>(request: () => Promise<T>) => Promise<T>

/**
 * Creates a function that repeats a request while the repository is unreachable or locked. It throws the last Fault
 * once the retries are used up or the signal aborts.
 */
export function createRetry(
  { clock, log }: { readonly clock: Pick<Clock, 'sleep'>; readonly log: Logger },
  signal: AbortSignal,
): Retry {
  return async (request) => {
    for (let retries = 0; ; retries++) {
      try {
        return await request()
      } catch (error) {
        const isTransient = faultCode(error) === 'snapshot/storage' || faultCode(error) === 'snapshot/busy'
        if (!isTransient || retries === RETRIES_MAX || signal.aborted) throw error
        if (retries === 0)
          log.warn('snapshot repository is unavailable: retrying', { reason: messageOf(error) })
        await clock.sleep(PAUSE_MS, signal).catch(() => Promise.reject(error))
      }
    }
  }
}

/**
 * Retries the requests that read or write chunks. Every job begins with a lock or a manifest, so a wrong address still
 * fails at once. A deletion or the write of a manifest must not be retried, because its lock may have expired by then.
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
