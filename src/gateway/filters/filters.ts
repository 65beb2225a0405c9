/**
 * Polling filters: `eth_newFilter`, `eth_getFilterChanges` and related methods (docs/develop/subscriptions.md).
 *
 * A filter survives its gateway, because replicas store its *record*: its criteria, and the *cursor* up to
 * which its changes have been reported. The record is stored before a response is sent, and its cursor
 * advances only after the response was written to the caller's connection. So after a failure a change may be
 * delivered twice, but none is lost.
 *
 * For blocks and logs, the cursor is a head. For pending transactions, it has an *offset* in each master's
 * *stream*, the numbered sequence of the transactions that its node has announced.
 *
 * When a poll begins, its process marks the record with its own name. If the next poll arrives at another
 * gateway before the cursor has advanced, it finds that mark and waits for the new cursor.
 *
 * The gateway's own copy of a filter is only a cache, except while no member responds. Polls then use that
 * copy, and the first poll after the outage stores it again.
 */
import type { FilterRecord } from '#cluster/link/filter-records.ts'
import { type ServedPosition, servedPositionOf } from '#ethereum/rpc/subscriptions/machine/served-move.ts'
import type { Caller } from '#cluster/link/requests.ts'
import type { Clock } from '#base/io/clock.ts'
import { minimalFilter, logFilter } from '#ethereum/rpc/decode/filter.ts'
import { boolean, optional, readParams, required } from '#ethereum/rpc/decode/params.ts'
import { newLogsCriteria, subscriptionId } from '#ethereum/rpc/decode/subscription.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import type { FetchPendingTransactions } from '#gateway/subscriptions/full-transactions.ts'
import type { Announced, Pending } from '#gateway/subscriptions/pending.ts'
import {
  RESPONSE_CHARACTERS_MAX,
  blockChanges,
  type Changes,
  type ChangesDeps,
  logChanges,
} from './changes.ts'
import type { CachedFilter, FilterCache, FilterCursor } from './filter-cache.ts'
import type { FilterRecords } from './records.ts'
import type { LogCriteria } from './read-logs.ts'
import { retryFailure } from '#ethereum/rpc/server/retry-reasons.ts'
import type { GatewayEnforced } from '#gateway/routing/endpoint-settings.ts'

/**
 * How much later one gateway may receive a master's first transactions than another. A cursor that is
 * restored from a record may lack an offset in some stream. It then reports that stream's transactions from
 * this long before its last response.
 */
const LATE_MS_MAX = 1_000
/** How long a filter survives if no member has a block that it needs, although there is no outage. */
const STALLED_TIMEOUT_MS = 60_000
/** How long a poll waits for another gateway's poll of the same filter, whose response may never be sent. */
const SENDING_MS_MAX = 500
/** The interval at which the waiting poll reads the record again. */
const SENDING_CHECK_MS = 10
/** The hashes that fit into one result, each with its quotes and a comma. */
const HASHES_MAX = Math.floor(RESPONSE_CHARACTERS_MAX / 69)
/** The form of the filter ids that gateways generate. */
const ID = /^0x[1-9a-f][0-9a-f]{0,31}$/

export interface FilterLimits {
  /**
   * Resolves to the head at which all calls of the request are served, or to undefined if none is available
   * in time.
   */
  readonly bound: () => Promise<ServedPosition | undefined>
  readonly untilMs: number
  readonly caller: Caller
}

export interface FiltersDeps extends ChangesDeps {
  readonly settings: () => GatewayEnforced
  /** The filters that this process has cached. */
  readonly known: FilterCache
  /** Returns true while an unavailable member may have a block that the available members lack. */
  readonly hasOutage: () => boolean
  readonly records: FilterRecords
  readonly pending: Pick<Pending, 'subscribe' | 'whenStarted' | 'from' | 'end' | 'position' | 'isBehind'>
  readonly pendingObjects: FetchPendingTransactions
  readonly clock: Clock
  readonly newId: () => string
  /**
   * The name with which this process marks the records that it polls. It is unique among the processes of all
   * gateways.
   */
  readonly name: string
}

export interface Poll {
  readonly json: string
  /** The filter as it will be once the response is sent. */
  readonly end: CachedFilter
  /** Advances the filter's cursor. Call it once the response was written to the caller's connection. */
  readonly sent: () => void
}

export type FilterService = Pick<Filters, 'install' | 'uninstall' | 'criteria' | 'changes'>

/** Installs, polls and uninstalls filters. Every method may throw RpcFailure. */
export class Filters {
  readonly #deps: FiltersDeps

  constructor(deps: FiltersDeps) {
    this.#deps = deps
  }

  /** Installs a filter and returns its id. */
  async install(method: string, params: unknown, limits: FilterLimits): Promise<string> {
    const { known, pending, newId, clock } = this.#deps
    const wanted = wantedBy(method, params, this.#deps.settings().logQueryLimit)

    // Subscribe before the cursor is taken, so that no later transaction is missed. The cache then has its
    // own subscription.
    const unsubscribe =
      wanted.kind === 'transactions' ? pending.subscribe(wanted.param === true ? 'full' : 'hash') : () => {}
    try {
      await pending.whenStarted()
      const at = await limits.bound()
      if (at === undefined) throw retryFailure('no_replica')

      const from = servedPositionOf(at)
      const atMs = clock.nowMs()
      const offsets = wanted.kind === 'transactions' ? pending.position([]) : []
      const filter = {
        ...wanted,
        reads: 0,
        cursor: { from, atMs, offsets, transaction: pending.end(), sinceMs: atMs },
      }

      const id = newId()
      const stored = await this.#keep(id, this.#record(filter), limits)
      if (typeof stored !== 'object') throw retryFailure('filter_store')

      known.put(id, filter)
      return id
    } finally {
      unsubscribe()
    }
  }

  /** Uninstalls a filter and returns whether it existed. */
  async uninstall(params: unknown, { caller, untilMs }: Omit<FilterLimits, 'bound'>): Promise<boolean> {
    const { known, records } = this.#deps
    const [id] = readParams(params, subscriptionId)

    // Delete the record. Only for a filter that is not cached, wait for a stalled replica until `untilMs`.
    const isKnown = known.get(id) !== undefined
    known.drop(id)
    const ended = ID.test(id) && (await records.end(id, caller, isKnown ? 0 : untilMs))
    if (known.ended.has(id)) return false

    // While no replica responds, remember the removal locally, so that the filter is not restored from its
    // record later.
    if (isKnown && records.isOffline()) {
      known.ended.set(id, true)
      return true
    }

    if (ended === 'unknown') throw retryFailure('filter_store')
    return ended
  }

  /** Returns the criteria of a log filter, as its caller specified them. */
  async criteria(params: unknown, limits: Omit<FilterLimits, 'bound'>): Promise<unknown> {
    const { kind, param } = await this.#find(readParams(params, subscriptionId)[0], limits)
    if (kind !== 'logs') throw notFound()
    return param
  }

  /**
   * Returns the changes since the last poll as JSON. Call `sent` once they were written to the caller's
   * connection.
   *
   * @param earlier a poll of the same filter whose response is sent together with this one
   */
  async changes(params: unknown, limits: FilterLimits, earlier?: Pick<Poll, 'end'>): Promise<Poll> {
    const { known, clock } = this.#deps
    const [id] = readParams(params, subscriptionId)
    const filter = await this.#find(id, limits)

    // Fail the poll without a head, because a gateway that has no read lease cannot be sure that nothing has
    // changed.
    const at = await limits.bound()
    if (at === undefined) throw retryFailure('no_replica')

    const stored = await this.#begin(id, filter, limits)
    if (stored === 'unknown') throw retryFailure('filter_store')
    if (stored === 'ended') {
      known.drop(id)
      throw notFound()
    }

    // Read the changes. An outage restarts the timeout for a missing block, because the block may only be out of reach.
    const start = earlier?.end ?? { ...filter }
    if (this.#deps.hasOutage()) delete filter.cursor.stuckAtMs
    const changes = await this.#read(start, at, limits)
    if (changes === undefined) throw await this.#unreadable(id, filter, limits.caller)

    // Prepare the filter's next state. `reads` is the filter's version, which grows by one when a poll
    // begins, and by one more when its response is sent.
    const { stuckAtMs: _, ...before } = start.cursor
    const cursor = { ...before, ...changes.pending, from: changes.end, atMs: clock.nowMs() }
    const end = { ...filter, reads: (earlier?.end ?? filter).reads + 2, cursor }
    return { json: `[${changes.texts.join(',')}]`, end, sent: () => this.#advance(id, filter, end) }
  }

  /**
   * Advances a filter's cursor, as `Poll.sent` does, after another process of this gateway has sent the
   * response.
   */
  sentElsewhere(id: string, end: CachedFilter): void {
    const filter = this.#deps.known.get(id)
    if (filter !== undefined) this.#advance(id, filter, end)
  }

  /** Moves a filter to its state after a poll, and stores that state in the background. */
  #advance(id: string, filter: CachedFilter, end: CachedFilter): void {
    if (end.reads <= filter.reads) return // two concurrent polls returned the same changes

    Object.assign(filter, end)
    // Use a fresh signal, so that the replicas are updated even if the caller has disconnected.
    void this.#deps.records.keep(id, this.#record(filter), new AbortController())
  }

  /**
   * Marks the filter's record as being polled by this process. If another gateway has served a poll in the meantime,
   * the cached filter first takes over that gateway's cursor.
   */
  async #begin(id: string, filter: CachedFilter, limits: FilterLimits): ReturnType<FilterRecords['keep']> {
    const { name, clock } = this.#deps
    const untilMs = clock.nowMs() + SENDING_MS_MAX
    for (;;) {
      const marked = { ...this.#record(filter), reads: filter.reads + 1, poller: name }
      const stored = await this.#keep(id, marked, limits)
      if (typeof stored === 'string' || stored.poller === name) return stored

      // The stored record is another gateway's. Wait if that gateway is still polling, or else adopt its cursor.
      const isOverdue = clock.nowMs() >= untilMs
      if (stored.poller !== undefined && !isOverdue) await clock.sleep(SENDING_CHECK_MS)
      else if (stored.reads > filter.reads) this.#adopt(filter, stored)

      if (isOverdue) return stored
    }
  }

  /**
   * Updates a cached filter from a newer record. It keeps `stuckAtMs`, the time since which the next block
   * has been unreadable, only if the cursor is still at the same block.
   */
  #adopt(filter: CachedFilter, record: FilterRecord): void {
    const isSameBlock = record.from.head.hash === filter.cursor.from.head.hash

    // Keep the index in the buffer of pending transactions, because those before it have been reported. Otherwise polls that
    // alternate between gateways would each search the whole buffer.
    const { transaction } = filter.cursor
    filter.cursor = { ...(isSameBlock && filter.cursor), ...this.#cursorOf(record), transaction }
    filter.reads = record.reads
  }

  /**
   * Stores a record as `FilterRecords.keep` does. While no replica responds, it treats the record as stored, so that
   * polls continue with the gateway's own copy.
   */
  async #keep(
    id: string,
    record: FilterRecord,
    { caller, untilMs }: FilterLimits,
  ): ReturnType<FilterRecords['keep']> {
    const { records } = this.#deps
    const stored = await records.keep(id, record, caller, untilMs)
    return stored === 'unknown' && records.isOffline() ? record : stored
  }

  /** Returns a filter from the cache, or else restores it from its record. Throws if it does not exist. */
  async #find(id: string, { caller, untilMs }: Omit<FilterLimits, 'bound'>): Promise<CachedFilter> {
    const { known, records, pending } = this.#deps
    const own = known.get(id)
    if (own !== undefined) return own
    if (known.ended.has(id)) throw notFound()

    const record = ID.test(id) ? await records.find(id, caller, untilMs) : null
    if (record === 'unknown') throw retryFailure('filter_store')
    if (record === null || record === 'ended') throw notFound()

    // Do not count a poll that has only begun, because the cursor is still that of the last response.
    const { kind, param, poller } = record
    const reads = poller === undefined ? record.reads : record.reads - 1
    const found = known.get(id) ?? { kind, param, reads, cursor: this.#cursorOf(record) }
    known.put(id, found)

    // Wait until the masters have replayed the transactions that were announced in the meantime.
    await pending.whenStarted()
    return found
  }

  /**
   * Returns the error for a poll that needs a block which no reachable member has.
   *
   * The error is retryable at first, because an unreachable member may have the block. But the block may also
   * be lost for good, as when the feed has skipped a gap, and callers create a new filter only after `filter
   * not found`. So the filter is removed after `STALLED_TIMEOUT_MS`.
   */
  async #unreadable(id: string, { cursor }: CachedFilter, caller: Caller): Promise<Error> {
    const { known, records, clock } = this.#deps
    cursor.stuckAtMs ??= clock.nowMs()
    if (clock.nowMs() - cursor.stuckAtMs < STALLED_TIMEOUT_MS) return retryFailure('filter_block')

    known.drop(id)
    await records.end(id, caller)
    return notFound()
  }

  /** Reads the changes up to `until`. Returns undefined if a block in that range could not be read. */
  async #read(
    { kind, param, cursor }: CachedFilter,
    until: ServedPosition,
    limits: FilterLimits,
  ): Promise<(Changes & { pending?: Pick<FilterCursor, 'offsets' | 'transaction'> }) | undefined> {
    const { pending, pendingObjects } = this.#deps
    const { from, transaction, offsets } = cursor

    if (kind === 'blocks') return blockChanges({ from, until }, this.#deps)
    if (kind === 'logs') {
      const decoded = newLogsCriteria(logFilter(param, 0), 0)
      return logChanges(
        { from, until },
        { criteria: param as LogCriteria, decoded },
        this.#deps,
        limits.caller,
      )
    }

    // Report no transactions until this gateway has received all those before the cursor. Otherwise, a transaction that
    // another gateway has already reported could appear to be new.
    if (pending.isBehind(offsets)) return { texts: [], end: from }

    // `transaction` is the index in this gateway's buffer of pending transactions at which the search starts.
    const buffered = pending.from(transaction)
    const unreported = unreportedAt(cursor, buffered)
    const bufferEnd = pending.end()
    const texts =
      param === true
        ? await pendingObjects(unreported, limits, RESPONSE_CHARACTERS_MAX)
        : unreported.slice(0, HASHES_MAX).map(({ hash }) => JSON.stringify(hash))
    if (texts.some((json) => json === null)) throw retryFailure('no_master')

    // Move the cursor to the first transaction that did not fit into the response, or else to the end of the buffer.
    const firstOmitted = unreported[texts.length]
    const remaining = firstOmitted === undefined ? 0 : buffered.length - buffered.indexOf(firstOmitted)
    const reached = bufferEnd - remaining
    const after = { transaction: reached, offsets: pending.position(offsets, pending.from(reached)) }
    return { texts: texts.filter((json) => typeof json === 'string'), end: from, pending: after }
  }

  /** Restores the cursor from a record that another gateway has written. */
  #cursorOf({ from, offsets, ageMs }: FilterRecord): FilterCursor {
    const atMs = this.#deps.clock.nowMs() - ageMs
    return { from, atMs, offsets, transaction: 0, sinceMs: atMs - LATE_MS_MAX }
  }

  #record({ kind, param, reads, cursor }: CachedFilter): FilterRecord {
    const ageMs = Math.ceil(this.#deps.clock.nowMs() - cursor.atMs)
    return { kind, param, reads, from: cursor.from, offsets: cursor.offsets, ageMs }
  }
}

/** Selects the pending transactions that come after a cursor. */
function unreportedAt({ offsets, sinceMs }: FilterCursor, transactions: readonly Announced[]): Announced[] {
  const nextOffsets = new Map(offsets)
  return transactions.filter((announced) => {
    const isReported = announced.offsets.some(([stream, offset]) => offset < (nextOffsets.get(stream) ?? 0))
    if (isReported) return false

    // If the cursor has no offset in any stream with this transaction, the time of its announcement decides.
    return announced.atMs >= sinceMs || announced.offsets.some(([stream]) => nextOffsets.has(stream))
  })
}

/** Validates a call that installs a filter, and returns the kind and the parameter of that filter. */
function wantedBy(
  method: string,
  params: unknown,
  logQueryLimit: number,
): Pick<FilterRecord, 'kind' | 'param'> {
  if (method === 'eth_newBlockFilter') {
    readParams(params)
    return { kind: 'blocks', param: null }
  }

  if (method === 'eth_newPendingTransactionFilter')
    return { kind: 'transactions', param: readParams(params, optional(boolean, false))[0] }

  // Decode the criteria only to validate them. The filter stores them as JSON.
  newLogsCriteria(readParams(params, required(logFilter))[0], logQueryLimit)
  return { kind: 'logs', param: minimalFilter((params as readonly (object | null)[])[0] ?? {}) }
}

function notFound(): Error {
  return failed('server', 'filter not found')
}
