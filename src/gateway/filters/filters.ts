/**
 * Polling filters: `eth_newFilter`, `eth_getFilterChanges` and related methods (docs/develop/subscriptions.md).
 *
 * A filter survives its gateway, because replicas store its record, including the cursor for the next poll.
 * The record is stored before a response is sent, and its cursor advances only after the response was written
 * to the caller's connection. So after a failure a change may be delivered twice, but none is lost. A poll marks the
 * record when it begins, so that the next one, at another gateway, waits for that cursor. The
 * gateway's own copy of a filter is only a cache, except while no member responds: polls then use that copy,
 * and the first one after the outage stores it.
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
import type { Pending } from '#gateway/subscriptions/pending.ts'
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

/** Margin for the first transactions of a master, which gateways receive at different times. */
const LATE_MS_MAX = 1_000
/** How long a filter survives while all members serve, and none has the block that it needs. */
const STALLED_TIMEOUT_MS = 60_000
/** How long a poll waits for one at another gateway, whose response may never be sent, and how often it checks. */
const SENDING_MS_MAX = 500
const SENDING_CHECK_MS = 10
const ID = /^0x[1-9a-f][0-9a-f]{0,31}$/

export interface FilterLimits {
  /** Resolves to the head that the whole body is bound to, or to undefined if none is available in time. */
  readonly bound: () => Promise<ServedPosition | undefined>
  readonly untilMs: number
  readonly caller: Caller
}

export interface FiltersDeps extends ChangesDeps {
  readonly settings: () => GatewayEnforced
  readonly known: FilterCache
  /** Returns true while a member that is away may have a block that the others lack. */
  readonly hasOutage: () => boolean
  readonly records: FilterRecords
  readonly pending: Pick<Pending, 'subscribe' | 'whenStarted' | 'from' | 'end' | 'position' | 'isBehind'>
  readonly pendingObjects: FetchPendingTransactions
  readonly clock: Clock
  readonly newId: () => string
  /** Unique among the processes of all gateways. */
  readonly name: string
}

export interface Poll {
  readonly json: string
  /** The filter as it will be once the response is sent. */
  readonly end: CachedFilter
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
  async install(method: string, params: unknown, { bound, caller }: FilterLimits): Promise<string> {
    const { known, pending, newId, clock } = this.#deps
    const wanted = wantedBy(method, params, this.#deps.settings().logQueryLimit)
    const unsubscribe =
      wanted.kind === 'transactions' ? pending.subscribe(wanted.param === true ? 'full' : 'hash') : () => {}
    try {
      await pending.whenStarted()
      const at = await bound()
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
      if (typeof (await this.#keep(id, this.#record(filter), caller)) !== 'object')
        throw retryFailure('filter_store')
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
    const isKnown = known.get(id) !== undefined
    known.drop(id)
    const ended = ID.test(id) && (await records.end(id, caller, isKnown ? 0 : untilMs))
    if (known.ended.has(id)) return false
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
    // Without a read lease, a gateway cannot be sure that nothing has changed.
    const at = await limits.bound()
    if (at === undefined) throw retryFailure('no_replica')
    const held = await this.#begin(id, filter, limits.caller)
    if (held === 'unknown') throw retryFailure('filter_store')
    if (held === 'ended') {
      known.drop(id)
      throw notFound()
    }
    const start = earlier?.end ?? { ...filter }
    if (this.#deps.hasOutage()) delete filter.cursor.stuckAtMs
    const changes = await this.#read(start, at, limits)
    if (changes === undefined) throw await this.#unreadable(id, filter, limits.caller)
    const { stuckAtMs: _, ...before } = start.cursor
    const cursor = { ...before, ...changes.pending, from: changes.end, atMs: clock.nowMs() }
    // One for the beginning of this poll, and one for its response.
    const end = { ...filter, reads: (earlier?.end ?? filter).reads + 2, cursor }
    return { json: `[${changes.texts.join(',')}]`, end, sent: () => this.#advance(id, filter, end) }
  }

  /** Does what a poll's `sent` does, for a response that another process of this gateway has sent. */
  sentElsewhere(id: string, end: CachedFilter): void {
    const filter = this.#deps.known.get(id)
    if (filter !== undefined) this.#advance(id, filter, end)
  }

  #advance(id: string, filter: CachedFilter, end: CachedFilter): void {
    if (end.reads <= filter.reads) return // two concurrent polls returned the same changes
    Object.assign(filter, end)
    // Use a fresh signal, so that the replicas are updated even if the caller has disconnected.
    void this.#deps.records.keep(id, this.#record(filter), new AbortController())
  }

  /** Marks the record as being polled, and first takes over its cursor if another gateway has served a poll. */
  async #begin(id: string, filter: CachedFilter, caller: Caller): ReturnType<FilterRecords['keep']> {
    const { name, clock } = this.#deps
    for (const untilMs = clock.nowMs() + SENDING_MS_MAX; ; ) {
      const held = await this.#keep(
        id,
        { ...this.#record(filter), reads: filter.reads + 1, poller: name },
        caller,
      )
      if (typeof held === 'string' || held.poller === name) return held
      const isOverdue = clock.nowMs() >= untilMs
      if (held.poller !== undefined && !isOverdue) await clock.sleep(SENDING_CHECK_MS)
      else if (held.reads > filter.reads) {
        const isSame = held.from.head.hash === filter.cursor.from.head.hash // then `stuckAtMs` still holds
        Object.assign(filter, {
          reads: held.reads,
          cursor: { ...(isSame && filter.cursor), ...this.#cursorOf(held) },
        })
      }
      if (isOverdue) return held
    }
  }

  /** Stores a filter as `FilterRecords.keep` does. While no replica responds, the gateway's copy has to do. */
  async #keep(id: string, record: FilterRecord, caller: Caller): ReturnType<FilterRecords['keep']> {
    const { records } = this.#deps
    const held = await records.keep(id, record, caller)
    return held === 'unknown' && records.isOffline() ? record : held
  }

  async #find(id: string, { caller, untilMs }: Omit<FilterLimits, 'bound'>): Promise<CachedFilter> {
    const { known, records, pending } = this.#deps
    const own = known.get(id)
    if (own !== undefined) return own
    if (known.ended.has(id)) throw notFound()
    const record = ID.test(id) ? await records.find(id, caller, untilMs) : null
    if (record === 'unknown') throw retryFailure('filter_store')
    if (record === null || record === 'ended') throw notFound()
    const { kind, param, poller } = record
    const reads = record.reads - Number(poller !== undefined) // the cursor is still that of the last response
    const found = known.get(id) ?? { kind, param, reads, cursor: this.#cursorOf(record) }
    known.put(id, found)
    await pending.whenStarted() // masters replay what was announced in the meantime
    return found
  }

  /**
   * Handles a block that no reachable member has. One that is away may have it, so the filter outlasts an outage. But
   * the block may also be lost for good, as after a rebase, and callers create a new filter only after `filter not found`.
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
    const { from, transaction, offsets, sinceMs } = cursor
    if (kind === 'blocks') return blockChanges({ from, until }, this.#deps)
    if (kind === 'logs') {
      const bounds = newLogsCriteria(logFilter(param, 0), 0)
      return logChanges(
        { from, until },
        { criteria: param as LogCriteria, bounds },
        this.#deps,
        limits.caller,
      )
    }
    // Until then, one that another gateway has reported could pass for new.
    if (pending.isBehind(offsets)) return { texts: [], end: from }
    const all = pending.from(transaction)
    const ends = new Map(offsets)
    const recent = all.filter(
      (one) =>
        one.offsets.every(([stream, offset]) => offset >= (ends.get(stream) ?? 0)) &&
        (one.atMs >= sinceMs || one.offsets.some(([stream]) => ends.has(stream))),
    )
    const endBefore = pending.end()
    const texts =
      param === true
        ? await pendingObjects(recent, limits, RESPONSE_CHARACTERS_MAX)
        : recent.map(({ hash }) => JSON.stringify(hash))
    if (texts.some((json) => json === null)) throw retryFailure('no_master')
    const next = recent[texts.length]
    const reached = endBefore - (next === undefined ? 0 : all.length - all.indexOf(next))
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
  newLogsCriteria(readParams(params, required(logFilter))[0], logQueryLimit)
  return { kind: 'logs', param: minimalFilter((params as readonly (object | null)[])[0] ?? {}) }
}

function notFound(): Error {
  return failed('server', 'filter not found')
}
