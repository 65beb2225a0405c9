/** A circuit breaker for remote snapshot storage, for members that have other sources to fall back on. */
import type { Clock } from '#base/io/clock.ts'
import type { ObjectStore } from '#base/io/storage/object-store.ts'
import { Fault } from '#base/lib/fault.ts'

/**
 * Timeout of the health probe, which lists the snapshots' manifests in the storage. Without a probe, a
 * request may take minutes to fail.
 */
const PROBE_TIMEOUT_MS = 10_000
/**
 * How long the result of a probe, or a successful request, is relied on before the storage is probed again.
 */
const KNOWN_MS = 10_000

/** Wraps an object store so that reads fail within seconds while it is down or silent, with Fault snapshot/storage. */
export function failingFast(objects: ObjectStore, clock: Pick<Clock, 'nowMs' | 'after'>): ObjectStore {
  const { address } = objects
  /** The last probe, which rejects if the storage is down. */
  let health: Promise<unknown> = Promise.resolve()
  let knownUntilMs = Number.NEGATIVE_INFINITY

  const probe = async (): Promise<void> => {
    knownUntilMs = Number.POSITIVE_INFINITY // concurrent requests share this probe
    const { promise: timeout, reject } = Promise.withResolvers<never>()
    const timer = clock.after(PROBE_TIMEOUT_MS, () =>
      reject(new Fault('snapshot/storage', `cannot access ${address}: it does not respond`, { address })),
    )
    await Promise.race([objects.list('manifests'), timeout]).finally(() => {
      timer.cancel()
      knownUntilMs = clock.nowMs() + KNOWN_MS
    })
  }

  const send = async <T>(request: () => Promise<T>): Promise<T> => {
    if (clock.nowMs() >= knownUntilMs) health = probe()
    await health
    const result = await request()

    // Count the success as a probe, because a real one could time out while downloads saturate the network.
    health = Promise.resolve()
    knownUntilMs = clock.nowMs() + KNOWN_MS
    return result
  }

  return {
    ...objects,
    list: (folder) => send(() => objects.list(folder)),
    get: (name) => send(() => objects.get(name)),
  }
}
