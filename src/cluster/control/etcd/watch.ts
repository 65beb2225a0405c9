/**
 * Watches a prefix on etcd. One stream is open at a time; after a failure, the watch resumes on the next
 * member from the last revision that it delivered.
 *
 * An etcd that is restored from a backup reuses revisions, and a watch that resumed on it would miss changes. So a
 * watch resumes only if etcd still has the same keys at that revision.
 */
import { LONG_POLL_MS } from '#cluster/control/client/limits.ts'
import { isTransient } from '#cluster/control/client/retry.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import { anySignal, orAborted } from '#base/lib/abort.ts'
import type { Clock } from '#base/io/clock.ts'
import { type EtcdApi, rangeOf, toEtcd } from './api.ts'
import type { EtcdResponse } from './responses.ts'

/** Interval and timeout of the reads that check whether a watch is still alive. */
const PROBE_MS = LONG_POLL_MS / 2
/** Timeout of the read of all watched keys. */
const KEYS_TIMEOUT_MS = 5_000

/** The revision of each key's last write, by the key in base64. */
type KeyRevisions = Map<string, string>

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
  /** The watched keys at the revision `after`, once they have been read. */
  let keys: KeyRevisions | undefined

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
      const found = await orAborted(readKeys(prefix, after, deps.api), open)
      if (open.aborted) throw new Fault('net/lost', 'etcd has stopped responding')
      if (found && keys && !areEqual(found, keys))
        throw new Fault(
          'control/store-mismatch',
          `etcd has other keys at this watch's revision ${after}: it was restored or recreated`,
        )
      keys ??= found

      const create_request = { ...rangeOf(prefix), start_revision: String(after + 1), progress_notify: true }
      for await (const response of deps.api.stream('watch', { create_request }, request)) {
        if (response?.compact_revision !== undefined)
          throw new Fault(
            'control/too-old',
            `etcd has compacted the changes after revision ${after}: list the keys, and watch from there`,
          )
        if (response === undefined || response.canceled)
          throw new Fault(
            'control/etcd',
            `etcd cancelled the watch: ${response?.cancel_reason ?? 'no reason'}`,
          )
        if (response.created) continue

        // A response without events is a progress notification: nothing changed up to its revision.
        after = Math.max(after, Number(response.events?.at(-1)?.kv.mod_revision ?? response.header?.revision))
        for (const { type, kv } of response.events ?? []) {
          if (type === 'DELETE') keys?.delete(kv.key)
          else keys?.set(kv.key, kv.mod_revision)
        }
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

/** Reads the keys under a prefix at a revision. Returns undefined if that is compacted, or they are too many. */
async function readKeys(prefix: string, revision: number, api: EtcdApi): Promise<KeyRevisions | undefined> {
  // etcd takes revision 0 for the newest one.
  if (revision === 0) return new Map()

  try {
    const range = { ...rangeOf(prefix), revision, keys_only: true }
    const response = await api.call('kv/range', range, KEYS_TIMEOUT_MS)
    return response && new Map(response.kvs?.map(({ key, mod_revision }) => [key, mod_revision]))
  } catch (error) {
    if (faultCode(error) !== 'control/too-many') throw error
    return undefined
  }
}

function areEqual(a: KeyRevisions, b: KeyRevisions): boolean {
  return a.size === b.size && a.entries().every(([key, revision]) => b.get(key) === revision)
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
