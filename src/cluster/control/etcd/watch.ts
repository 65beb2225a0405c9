/**
 * Watches a prefix on etcd. One stream is open at a time; after a failure, the watch resumes on the next
 * member from the last revision that it delivered.
 */
import { LONG_POLL_MS } from '#cluster/control/client/limits.ts'
import { isTransient } from '#cluster/control/client/retry.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import { anySignal } from '#base/lib/abort.ts'
import type { Clock } from '#base/io/clock.ts'
import { type EtcdResponse, type EtcdApi, rangeOf, toEtcd } from './api.ts'

/** Interval and timeout of the reads that check whether a watch is still alive. */
const PROBE_MS = LONG_POLL_MS / 2

interface WatchDeps {
  readonly api: EtcdApi
  readonly clock: Clock
}

/**
 * Yields the events under `prefix` after revision `after`, until the signal is aborted.
 *
 * @throws Fault control/too-old, control/store-mismatch, control/etcd
 */
export async function* watchEtcd(
  { prefix, after }: { prefix: string; after: number },
  deps: WatchDeps,
  signal: AbortSignal,
): AsyncGenerator<NonNullable<EtcdResponse['events']>> {
  while (!signal.aborted) {
    // Run a probe alongside the stream. The stream is aborted when the probe ends, or the caller's signal
    // aborts.
    const stop = new AbortController()
    const open = anySignal(signal, stop.signal)
    const request = new AbortController()
    open.addEventListener('abort', () => request.abort())
    const broken = { value: false }
    const probing = probe(prefix, deps, { open, broken, seen: () => after }).finally(() => stop.abort())

    try {
      const create_request = { ...rangeOf(prefix), start_revision: String(after + 1), progress_notify: true }
      for await (const response of deps.api.stream('watch', { create_request }, request)) {
        if (response?.compact_revision !== undefined)
          throw new Fault(
            'control/too-old',
            `etcd has compacted the changes after revision ${after}: list the keys, and watch from there`,
          )
        if (response === undefined || response.canceled)
          throw new Fault('control/etcd', "etcd cancelled the watch: check this client's permissions")
        if (response.created) continue

        // A response without events is a progress notification: nothing changed up to its revision.
        after = Math.max(after, Number(response.events?.at(-1)?.kv.mod_revision ?? response.header?.revision))
        if (response.events !== undefined) yield response.events
      }
      throw new Fault('net/lost', 'etcd has ended the watch')
    } catch (error) {
      if (faultCode(error) === 'net/response-too-large')
        throw new Fault('control/too-old', 'the watch is too far behind: list the keys again')
      if (!isTransient(error)) throw error

      // Wait for the probe to finish before reconnecting. That delays the retry, and detects an etcd whose
      // revision has gone back because it was restored from a backup.
      broken.value = true
      if ((await probing) === 'revisionRegressed')
        throw new Fault(
          'control/store-mismatch',
          `etcd is behind this watch's revision ${after}: it was restored or recreated`,
        )
    } finally {
      stop.abort()
    }
  }
}

/**
 * Detects a dead watch by reading periodically. A partitioned or paused member keeps its streams open and
 * silent, and so does an etcd that was given a future revision.
 *
 * Resolves to `revisionRegressed` if etcd is behind `seen()`, the watch's revision. Resolves to `ended` if a
 * read fails, the client switches members, `open` is aborted, or the watch has set `broken`.
 */
async function probe(
  prefix: string,
  { api, clock }: WatchDeps,
  { open, broken, seen }: { open: AbortSignal; broken: { value: boolean }; seen: () => number },
): Promise<'revisionRegressed' | 'ended'> {
  const { failovers } = api
  try {
    do {
      await clock.sleep(PROBE_MS, open)

      // Take the watch's revision before the read, because the stream may deliver newer ones meanwhile.
      const needed = seen()
      const response = await api.call('kv/range', { key: toEtcd(prefix) }, PROBE_MS)
      if (Number(response?.header?.revision) < needed) return 'revisionRegressed'
    } while (api.failovers === failovers && !broken.value)
  } catch (error) {
    if (!open.aborted && !(error instanceof Fault)) throw error
  }
  return 'ended'
}
