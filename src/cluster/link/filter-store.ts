/**
 * In-memory store for the records of polling filters (`eth_newFilter` and its siblings). A record has a
 * filter's criteria and read position. Gateways keep it on replicas and masters, so that any gateway can
 * serve the next poll (filter-records.ts). Filters that are not polled expire, least recently polled first.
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
/** The size that is charged for a record, in addition to the length of its request. */
const RECORD_BYTES = 500
/** The start of every `FilterRequest`, which distinguishes it from a JSON-RPC call. */
const REQUEST_PREFIX = utf8('{"request":')

interface Entry {
  /** The filter's record, or undefined once the filter has been uninstalled. */
  readonly record: FilterRecord | undefined
  /** When the filter was last polled. */
  readonly polledMs: number
  /** When the entry expires. */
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
  /** The filters by id, in order of expiry. */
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

  /**
   * Stores a record unless the filter has a newer one or was uninstalled, and postpones the expiry in any case.
   * Returns false if a new filter exceeds the caller's quota. An existing filter is always updated, even if its new
   * position needs a few more bytes.
   */
  const keep = (id: string, record: FilterRecord, bytes: number, callerKey: CallerKey): boolean => {
    const known = filters.get(id)
    const fresh = { record, polledMs: clock.nowMs() - record.ageMs, bytes }
    if (known === undefined) {
      if (!quota.isAvailable(callerKey, bytes)) return false
      put(id, { ...fresh, callerKey })
      return true
    }

    // Compare the records by `reads`, a count that rises with every poll and every response.
    const isNewer = known.record !== undefined && known.record.reads < record.reads
    put(id, isNewer ? { ...fresh, callerKey: known.callerKey } : known)
    return true
  }

  /** Drops a filter's record, but keeps its entry for a while, so that no gateway can store the filter again. */
  const uninstall = (id: string): void => {
    const known = filters.get(id)
    if (known !== undefined) put(id, { ...known, record: undefined, bytes: RECORD_BYTES })
  }

  return (body, caller) => {
    sweep()
    const request = JSON.parse(fromUtf8(body)) as FilterRequest
    const { id } = request

    if (request.request === 'keep') {
      const isKept = keep(id, request.record, RECORD_BYTES + body.length, caller.callerKey)
      if (!isKept) return { kind: 'overloaded' }
    }

    // Read the status before uninstalling, because `end` returns the last record.
    const status = statusOf(id)
    if (request.request === 'end') uninstall(id)
    return { batch: false, items: [{ kind: 'responded', json: resultText('1', JSON.stringify(status)) }] }
  }
}

/** Returns a handler that serves the requests about filters from a new store, and passes on all others. */
export function withFilterStore(clock: Clock, others: LinkHandler<undefined>): LinkHandler<undefined> {
  const store = createFilterStore(clock)
  return (body, context) => {
    const isFilterRequest = equalBytes(body.subarray(0, REQUEST_PREFIX.length), REQUEST_PREFIX)
    return isFilterRequest ? store(body, context) : others(body, context)
  }
}
