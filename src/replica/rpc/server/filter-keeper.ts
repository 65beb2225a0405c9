/**
 * In-memory store for the records of polling filters, which gateways share through replicas
 * (link/filter-records.ts). Filters that are not polled expire, least recently polled first.
 */
import { fromUtf8 } from '#lib/bytes.ts'
import { type ClientKey, Room } from '#lib/fairness/room.ts'
import type { FilterAsk, FilterRecord, FilterWord } from '#link/filter-records.ts'
import type { Answering } from '#link/server-deps.ts'
import type { Clock } from '#io/clock.ts'
import { resultText } from '#rpc/errors.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'

const UNREAD_MS_MAX = replicaRpcLimits.filterTimeoutMs.value
const BYTES_MAX = replicaRpcLimits.filterRecordsBytesMax.value
/** Size of a record without its parameter. */
const RECORD_BYTES = 500

interface Kept {
  /** Undefined once the filter was uninstalled. */
  readonly record: FilterRecord | undefined
  /** When the filter was last polled. */
  readonly placedMs: number
  readonly dueMs: number
  readonly bytes: number
  /** The caller that first stored the record, and whose quota it uses. */
  readonly client: ClientKey
}

/**
 * Creates an empty filter store, and returns the handler for gateways' requests to read, update or uninstall
 * a filter.
 */
export function createFilterKeeper(clock: Clock): Answering<undefined> {
  /** In order of expiry. */
  const filters = new Map<string, Kept>()
  const room = new Room(BYTES_MAX)

  const drop = (id: string): void => {
    const kept = filters.get(id)
    if (kept !== undefined) room.leave(kept.client, kept.bytes)
    filters.delete(id)
  }
  const put = (id: string, kept: Omit<Kept, 'dueMs'>): void => {
    drop(id)
    filters.set(id, { ...kept, dueMs: clock.nowMs() + UNREAD_MS_MAX })
    room.enter(kept.client, kept.bytes)
  }
  const sweep = (): void => {
    for (const [id, { dueMs }] of filters) {
      if (dueMs > clock.nowMs()) return
      drop(id)
    }
  }
  const wordOf = (id: string): FilterWord => {
    const kept = filters.get(id)
    if (kept === undefined) return null
    if (kept.record === undefined) return 'ended'
    return { ...kept.record, ageMs: Math.ceil(clock.nowMs() - kept.placedMs) }
  }
  return (body, asker) => {
    sweep()
    const asked = JSON.parse(fromUtf8(body)) as FilterAsk
    const { id } = asked
    const known = filters.get(id)
    const before = wordOf(id)
    if (asked.ask === 'end' && known !== undefined)
      put(id, { ...known, record: undefined, bytes: RECORD_BYTES })
    if (asked.ask === 'keep') {
      const { record } = asked
      const fresh = { record, placedMs: clock.nowMs() - record.ageMs, bytes: RECORD_BYTES + body.length }
      const isNews = known === undefined || (known.record !== undefined && known.record.reads < record.reads)
      const newest = isNews ? fresh : known
      // An existing filter is always updated, even if its new position needs a few more bytes.
      if (known === undefined && !room.admits(asker.client, newest.bytes)) return { kind: 'overloaded' }
      put(id, { ...newest, client: (known ?? asker).client })
    }
    const word = asked.ask === 'keep' ? wordOf(id) : before
    return { batch: false, items: [{ kind: 'answered', json: resultText('1', JSON.stringify(word)) }] }
  }
}
