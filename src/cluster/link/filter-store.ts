/**
 * In-memory store for the records of polling filters, which gateways share through replicas and masters
 * (filter-records.ts). Filters that are not polled expire, least recently polled first.
 */
import { equalBytes, fromUtf8, utf8 } from '#base/lib/bytes.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import { filterLimits, type FilterRequest, type FilterRecord, type FilterStatus } from './filter-records.ts'
import type { LinkHandler } from './server-deps.ts'
import type { Clock } from '#base/io/clock.ts'
import { resultText } from '#ethereum/rpc/server/errors.ts'

const UNREAD_MS_MAX = filterLimits.filterTimeoutMs.value
const BYTES_MAX = filterLimits.filterRecordsBytesMax.value
/** Size of a record without its parameter. */
const RECORD_BYTES = 500
const REQUEST_PREFIX = utf8('{"request":')

interface Entry {
  /** Undefined once the filter was uninstalled. */
  readonly record: FilterRecord | undefined
  /** When the filter was last polled. */
  readonly polledMs: number
  readonly dueMs: number
  readonly bytes: number
  /** The caller that first stored the record, and whose quota it uses. */
  readonly callerKey: CallerKey
}

/**
 * Creates an empty filter store, and returns the handler for gateways' requests to read, update or uninstall
 * a filter.
 */
export function createFilterStore(clock: Clock): LinkHandler<undefined> {
  /** In order of expiry. */
  const filters = new Map<string, Entry>()
  const quota = new Semaphore(BYTES_MAX, { fairShare: true })

  const drop = (id: string): void => {
    const entry = filters.get(id)
    if (entry !== undefined) quota.release(entry.callerKey, entry.bytes)
    filters.delete(id)
  }
  const put = (id: string, entry: Omit<Entry, 'dueMs'>): void => {
    drop(id)
    filters.set(id, { ...entry, dueMs: clock.nowMs() + UNREAD_MS_MAX })
    quota.forceAcquire(entry.callerKey, entry.bytes)
  }
  const sweep = (): void => {
    for (const [id, { dueMs }] of filters) {
      if (dueMs > clock.nowMs()) return
      drop(id)
    }
  }
  const statusOf = (id: string): FilterStatus => {
    const entry = filters.get(id)
    if (entry === undefined) return null
    if (entry.record === undefined) return 'ended'
    return { ...entry.record, ageMs: Math.ceil(clock.nowMs() - entry.polledMs) }
  }
  return (body, caller) => {
    sweep()
    const request = JSON.parse(fromUtf8(body)) as FilterRequest
    const { id } = request
    const known = filters.get(id)
    const before = statusOf(id)
    if (request.request === 'end' && known !== undefined)
      put(id, { ...known, record: undefined, bytes: RECORD_BYTES })
    if (request.request === 'keep') {
      const { record } = request
      const fresh = { record, polledMs: clock.nowMs() - record.ageMs, bytes: RECORD_BYTES + body.length }
      const isNewer = known === undefined || (known.record !== undefined && known.record.reads < record.reads)
      const newest = isNewer ? fresh : known
      // An existing filter is always updated, even if its new position needs a few more bytes.
      if (known === undefined && !quota.isAvailable(caller.callerKey, newest.bytes))
        return { kind: 'overloaded' }
      put(id, { ...newest, callerKey: (known ?? caller).callerKey })
    }
    const status = request.request === 'keep' ? statusOf(id) : before
    return { batch: false, items: [{ kind: 'responded', json: resultText('1', JSON.stringify(status)) }] }
  }
}

/** Returns a handler that serves the requests about filters from a new store, and passes on all others. */
export function withFilterStore(clock: Clock, others: LinkHandler<undefined>): LinkHandler<undefined> {
  const store = createFilterStore(clock)
  return (body, context) =>
    (equalBytes(body.subarray(0, REQUEST_PREFIX.length), REQUEST_PREFIX) ? store : others)(body, context)
}
