/**
 * In-memory store for the records of polling filters (`eth_newFilter` and its siblings). A record has a
 * filter's criteria and read position. Gateways keep it on replicas and masters, so that any gateway can
 * serve the next poll (filter-records.ts). Filters that are not polled expire, least recently polled first.
 */
import { equalBytes, fromUtf8, utf8 } from '#base/lib/bytes.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { Quota } from '#base/lib/fairness/quota.ts'
import { FIXED_BUDGET, type MemoryBudget } from '#base/io/memory-budget.ts'
import { filterLimits, type FilterRequest, type FilterRecord, type FilterStatus } from './filter-records.ts'
import type { LinkHandler } from './server-deps.ts'
import type { Clock } from '#base/io/clock.ts'
import { CODE, errorText, resultText } from '#ethereum/rpc/server/errors.ts'

const UNREAD_MS_MAX = filterLimits.filterTimeoutMs.value
const FLOOR_BYTES = filterLimits.filterRecordsBytesMax.value
/** The size that is charged for a record, in addition to the length of its request. */
const RECORD_BYTES = 500
/** The start of every `FilterRequest`, which distinguishes it from a JSON-RPC call. */
const REQUEST_PREFIX = utf8('{"request":')
const OWN_LIMIT = errorText('1', {
  code: CODE.server,
  message:
    "this caller's filters exceed its share of the replicas' memory: uninstall some, or raise their memory limit (--max-memory)",
})

type StoreBudget = Pick<MemoryBudget, 'retainedBytesMax'>

interface Entry {
  /**
   * The filter's record, or undefined once the filter has been uninstalled. It is kept as JSON, because parsed
   * criteria can take many times the memory that is counted for them.
   */
  readonly record: { readonly reads: number; readonly json: string } | undefined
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
export function createFilterStore(clock: Clock, budget: StoreBudget = FIXED_BUDGET): LinkHandler<undefined> {
  /** The filters by id, in order of expiry. */
  const filters = new Map<string, Entry>()
  const quota = new Quota<CallerKey>(Math.max(FLOOR_BYTES, budget.retainedBytesMax / 2))

  const drop = (id: string): void => {
    const entry = filters.get(id)
    if (entry !== undefined) quota.add(entry.callerKey, -entry.bytes)
    filters.delete(id)
  }

  const put = (id: string, entry: Omit<Entry, 'dueMs'>): void => {
    drop(id)
    filters.set(id, { ...entry, dueMs: clock.nowMs() + UNREAD_MS_MAX })
    quota.add(entry.callerKey, entry.bytes)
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
    return {
      ...(JSON.parse(entry.record.json) as FilterRecord),
      ageMs: Math.ceil(clock.nowMs() - entry.polledMs),
    }
  }

  /**
   * Stores a record unless the filter has a newer one or was uninstalled, and postpones the expiry in any case.
   */
  const keep = (id: string, record: FilterRecord, bytes: number, callerKey: CallerKey): void => {
    const known = filters.get(id)
    const kept = { reads: record.reads, json: JSON.stringify(record) }
    const fresh = { record: kept, polledMs: clock.nowMs() - record.ageMs, bytes }
    if (known === undefined) return put(id, { ...fresh, callerKey })

    // Compare the records by `reads`, a count that rises with every poll and every response.
    const isNewer = known.record !== undefined && known.record.reads < record.reads
    put(id, isNewer ? { ...fresh, callerKey: known.callerKey } : known)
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
      // Always update an existing filter, even if its new position needs a few more bytes.
      const bytes = RECORD_BYTES + body.length
      const refusal = filters.has(id) ? undefined : quota.refusalOf(caller.callerKey, bytes)
      if (refusal === 'full') return { kind: 'overloaded' }
      if (refusal === 'own') return { batch: false, items: [{ kind: 'responded', json: OWN_LIMIT }] }
      keep(id, request.record, bytes, caller.callerKey)
    }

    // Read the status before uninstalling, because `end` returns the last record.
    const status = statusOf(id)
    if (request.request === 'end') uninstall(id)
    return { batch: false, items: [{ kind: 'responded', json: resultText('1', JSON.stringify(status)) }] }
  }
}

/** Returns a handler that serves the requests about filters from a new store, and passes on all others. */
export function withFilterStore(
  clock: Clock,
  others: LinkHandler<undefined>,
  budget?: StoreBudget,
): LinkHandler<undefined> {
  const store = createFilterStore(clock, budget)
  return (body, context) => {
    const isFilterRequest = equalBytes(body.subarray(0, REQUEST_PREFIX.length), REQUEST_PREFIX)
    return isFilterRequest ? store(body, context) : others(body, context)
  }
}
