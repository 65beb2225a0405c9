/**
 * Finds out whether etcd discards its old revisions. By default it keeps them all, so regular writes would exhaust its
 * quota. Drover does not compact it, because other programs may need their history.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { Fault } from '#base/lib/fault.ts'
import { type EtcdApi, toEtcd } from './api.ts'

/**
 * The most revisions that etcd may keep while it counts as compacted. A gateway group's record of its served
 * head takes about 2.5 kB per revision, so 40,000 of them take about 100 MB.
 */
export const REVISIONS_MAX = 40_000
const PROBE_INTERVAL_MS = 60_000
const PROBE_TIMEOUT_MS = 5_000
export const COMPACTION_REMEDY =
  'start it with --auto-compaction-mode=revision --auto-compaction-retention=10000'

/**
 * Returns a function that takes the current revision, and returns whether etcd is known to keep fewer than
 * `revisionsMax` revisions. To find out, the function reads `key` in the background, at most once a minute,
 * at the revision that is `revisionsMax / 2` old. etcd rejects that read if it has discarded the revision.
 */
export function trackCompaction(
  key: string,
  { api, clock, log }: { readonly api: EtcdApi; readonly clock: Clock; readonly log?: Logger | undefined },
  revisionsMax = REVISIONS_MAX,
): (current: number) => boolean {
  // The newest revision that is known to be compacted.
  let compacted = 0
  let dueMs = -Infinity
  let hasWarned = false

  const probe = async (revision: number): Promise<void> => {
    dueMs = clock.nowMs() + PROBE_INTERVAL_MS
    try {
      const isKept =
        (await api.call('kv/range', { key: toEtcd(key), revision }, PROBE_TIMEOUT_MS)) !== undefined
      if (!isKept) compacted = revision
      else if (!hasWarned)
        log?.warn(`etcd keeps too many revisions to record the served head: ${COMPACTION_REMEDY}`)
      hasWarned = isKept
    } catch (error) {
      if (!(error instanceof Fault)) throw error // other calls report an etcd that is down
    }
  }

  return (current) => {
    const old = current - revisionsMax / 2
    if (old > compacted && clock.nowMs() >= dueMs) void probe(old)
    return current < compacted + revisionsMax
  }
}
