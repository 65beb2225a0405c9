/** A watch on etcd: one stream at a time, which goes on at the next member from the last revision that it gave. */
import { LONG_POLL_MS } from '#control/client/limits.ts'
import { willPass } from '#control/client/retry.ts'
import { Fault, faultCode } from '#lib/fault.ts'
import { firstOf } from '#lib/abort.ts'
import type { Clock } from '#io/clock.ts'
import { type EtcdAnswer, type EtcdApi, rangeOf, toEtcd } from './api.ts'

const PROBE_MS = LONG_POLL_MS / 2

interface WatchParts {
  readonly api: EtcdApi
  readonly clock: Clock
}

/** @throws Fault control/too-old, control/other-store, control/etcd */
export async function* watchEtcd(
  { prefix, after }: { prefix: string; after: number },
  parts: WatchParts,
  signal: AbortSignal,
): AsyncGenerator<NonNullable<EtcdAnswer['events']>> {
  while (!signal.aborted) {
    const stop = new AbortController()
    const open = firstOf(signal, stop.signal)
    const broken = { isSo: false }
    const probing = probe(prefix, parts, { open, broken, seen: () => after }).finally(() => stop.abort())
    try {
      const create_request = { ...rangeOf(prefix), start_revision: String(after + 1), progress_notify: true }
      for await (const answer of parts.api.stream('watch', { create_request }, open)) {
        if (answer?.compact_revision !== undefined)
          throw new Fault(
            'control/too-old',
            `etcd has compacted the changes after revision ${after}: list the keys, and watch from there`,
          )
        if (answer === undefined || answer.canceled)
          throw new Fault('control/etcd', 'etcd has cancelled the watch: check the rights of this client')
        if (answer.created) continue
        // Without events the answer says that there were none up to its revision.
        after = Math.max(after, Number(answer.events?.at(-1)?.kv.mod_revision ?? answer.header?.revision))
        if (answer.events !== undefined) yield answer.events
      }
      throw new Fault('net/lost', 'etcd has ended the watch')
    } catch (thrown) {
      if (faultCode(thrown) === 'net/response-too-large')
        throw new Fault('control/too-old', 'the watch is too far behind: list the keys again')
      if (!willPass(thrown)) throw thrown
      broken.isSo = true
      if ((await probing) === 'wentBack')
        throw new Fault(
          'control/other-store',
          `etcd has not reached the revision ${after} of this watch: it was restored or founded again`,
        )
    } finally {
      stop.abort()
    }
  }
}

/**
 * A member that is cut off or stopped keeps its streams open and silent. So does an etcd that is asked for a
 * future revision. Resolves when a read fails, or shows an older revision than the watch has seen.
 */
async function probe(
  prefix: string,
  { api, clock }: WatchParts,
  { open, broken, seen }: { open: AbortSignal; broken: { isSo: boolean }; seen: () => number },
): Promise<'wentBack' | 'ended'> {
  const { turn } = api
  try {
    do {
      await clock.sleep(PROBE_MS, open)
      // The stream may bring newer revisions during the read.
      const needed = seen()
      const answer = await api.call('kv/range', { key: toEtcd(prefix) }, PROBE_MS)
      if (Number(answer?.header?.revision) < needed) return 'wentBack'
    } while (api.turn === turn && !broken.isSo)
  } catch (thrown) {
    if (!open.aborted && !(thrown instanceof Fault)) throw thrown
  }
  return 'ended'
}
