/**
 * Polling filters: `eth_newFilter`, `eth_getFilterChanges` and related methods (docs/subscriptions.md).
 *
 * A filter survives its gateway, because replicas store its record, including the cursor for the next poll.
 * The record is stored before a response is sent, and its cursor advances only after the response was written
 * to the caller's connection. So after a failure a change may be delivered twice, but none is lost. The
 * gateway's own copy of a filter is only a cache.
 */
import { randomId } from '#rpc/subscriptions/socket/socket-subscriptions.ts'
import type { FilterRecord } from '#link/filter-records.ts'
import type { ServedPlace } from '#rpc/subscriptions/machine/served-move.ts'
import type { Asker } from '#link/requests.ts'
import type { Clock } from '#io/clock.ts'
import type { Random } from '#io/random.ts'
import { bareFilter, logFilter } from '#rpc/decode/filter.ts'
import { boolean, optional, readParams, required } from '#rpc/decode/params.ts'
import { deliveredLogs, subscriptionId } from '#rpc/decode/subscription.ts'
import { failed } from '#rpc/errors.ts'
import type { PendingObjects } from '#gateway/pending/objects.ts'
import type { Pending } from '#gateway/pending/pending.ts'
import {
  ANSWER_CHARACTERS_MAX,
  blockChanges,
  type Changes,
  type ChangesParts,
  logChanges,
} from './changes.ts'
import type { KnownFilter, KnownFilters, Place } from './known-filters.ts'
import type { FilterRecords } from './records.ts'
import type { LogWishes } from './read-logs.ts'

/** Margin for gateways that receive the same transaction at different times. */
const LATE_MS_MAX = 1_000
/** How long a filter survives while no replica has the block it needs. Longer than a replica restart. */
const STALLED_TIMEOUT_MS = 60_000
const ID = /^0x[1-9a-f][0-9a-f]{0,31}$/

export interface FilterLimits {
  /** Resolves to the head that the whole body is bound to, or to undefined if none is available in time. */
  readonly bound: () => Promise<ServedPlace | undefined>
  readonly untilMs: number
  readonly asker: Asker
}

export interface FiltersParts extends ChangesParts {
  readonly known: KnownFilters
  readonly records: FilterRecords
  readonly pending: Pick<Pending, 'want' | 'begun' | 'from' | 'end'>
  readonly pendingObjects: PendingObjects
  readonly clock: Clock
  readonly random: Random
}

/** Installs, polls and uninstalls filters. Every method may throw RpcFailure. */
export class Filters {
  readonly #parts: FiltersParts

  constructor(parts: FiltersParts) {
    this.#parts = parts
  }

  /** Installs a filter and returns its id. */
  async make(method: string, params: unknown, { bound, asker }: FilterLimits): Promise<string> {
    const { known, records, pending, random } = this.#parts
    const wanted = wantedBy(method, params)
    const leave = wanted.kind === 'transactions' ? pending.want() : () => {}
    try {
      await pending.begun()
      const at = await bound()
      if (at === undefined) throw tryAgain()
      const from = { position: at.position, head: at.head }
      const filter = { ...wanted, reads: 0, place: this.#placeNow(from, this.#parts.clock.nowMs()) }
      const id = randomId(random)
      if (typeof (await records.keep(id, this.#record(filter), asker)) !== 'object') throw tryAgain()
      known.put(id, filter)
      return id
    } finally {
      leave()
    }
  }

  /** Uninstalls a filter and returns whether it existed. */
  async end(params: unknown, { asker }: FilterLimits): Promise<boolean> {
    const [id] = readParams(params, subscriptionId)
    this.#parts.known.drop(id)
    const ended = ID.test(id) && (await this.#parts.records.end(id, asker))
    if (ended === 'unknown') throw tryAgain()
    return ended
  }

  /** Returns the criteria of a log filter, as its caller specified them. */
  async criteria(params: unknown, { asker }: Pick<FilterLimits, 'asker'>): Promise<unknown> {
    const { kind, param } = await this.#find(readParams(params, subscriptionId)[0], asker)
    if (kind !== 'logs') throw notFound()
    return param
  }

  /**
   * Returns the changes since the last poll as JSON. Call `sent` once they were written to the caller's
   * connection.
   */
  async changes(params: unknown, limits: FilterLimits): Promise<{ json: string; sent: () => void }> {
    const { known, records } = this.#parts
    const [id] = readParams(params, subscriptionId)
    const filter = await this.#find(id, limits.asker)
    // Without a read lease, a gateway cannot be sure that nothing has changed.
    const at = await limits.bound()
    if (at === undefined) throw tryAgain()
    const held = await records.keep(id, this.#record(filter), limits.asker)
    if (held === 'unknown') throw tryAgain()
    // Another gateway has served a poll in the meantime.
    if (held !== 'ended' && held.reads > filter.reads)
      Object.assign(filter, { reads: held.reads, place: this.#placeOf(held) })
    const place = this.#placeNow(filter.place.from, filter.place.sinceMs)
    if (held === 'ended') {
      known.drop(id)
      throw notFound()
    }
    const changes = await this.#read(filter, at, limits)
    if (changes === undefined) throw await this.#unreadable(id, filter, limits.asker)
    const reads = filter.reads + 1
    return {
      json: `[${changes.texts.join(',')}]`,
      sent: () => {
        if (reads <= filter.reads) return // two concurrent polls returned the same changes
        const { left = [] } = changes
        const transaction = place.transaction - left.length
        // Other gateways can locate this cursor only by its time.
        const atMs = left.reduce((first, each) => Math.min(first, each.atMs), place.atMs)
        Object.assign(filter, { reads, place: { ...place, from: changes.end, transaction, atMs } })
        // Use a fresh signal, so that the replicas are updated even if the caller has disconnected.
        void records.keep(id, this.#record(filter), new AbortController())
      },
    }
  }

  async #find(id: string, asker: Asker): Promise<KnownFilter> {
    const { known, records, pending } = this.#parts
    const own = known.get(id)
    if (own !== undefined) return own
    const record = ID.test(id) ? await records.find(id, asker) : null
    if (record === 'unknown') throw tryAgain()
    if (record === null || record === 'ended') throw notFound()
    const { kind, param, reads } = record
    const found = known.get(id) ?? { kind, param, reads, place: this.#placeOf(record) }
    known.put(id, found)
    await pending.begun() // masters replay what was announced in the meantime
    return found
  }

  /**
   * Handles a block that no reachable replica has. It may be on a replica that is down, so the filter is kept
   * at first. But it may also be lost permanently, as after a rebase, and callers create a new filter only
   * after `filter not found`. The gateway cannot distinguish the two cases, so the grace period is short.
   */
  async #unreadable(id: string, { place }: KnownFilter, asker: Asker): Promise<Error> {
    const { known, records, clock } = this.#parts
    place.stuckAtMs ??= clock.nowMs()
    if (clock.nowMs() - place.stuckAtMs < STALLED_TIMEOUT_MS)
      return failed('limit', 'a block that this filter needs is not available from any replica, try again')
    known.drop(id)
    await records.end(id, asker)
    return notFound()
  }

  /** Reads the changes up to `until`. Returns undefined if a block in that range could not be read. */
  async #read(
    { kind, param, place }: KnownFilter,
    until: ServedPlace,
    limits: FilterLimits,
  ): Promise<Changes | undefined> {
    const { pending, pendingObjects } = this.#parts
    const { from, transaction, sinceMs } = place
    if (kind === 'blocks') return blockChanges({ from, until }, this.#parts)
    if (kind === 'logs') {
      const bounds = deliveredLogs(logFilter(param, 0))
      return logChanges({ from, until }, { wishes: param as LogWishes, bounds }, this.#parts, limits.asker)
    }
    const all = pending.from(transaction)
    const news = all.filter(({ atMs }) => atMs >= sinceMs)
    const texts =
      param === true
        ? await pendingObjects(news, limits, ANSWER_CHARACTERS_MAX)
        : news.map(({ hash }) => JSON.stringify(hash))
    if (texts.some((json) => json === null)) throw tryAgain()
    const next = news[texts.length]
    const left = next === undefined ? [] : all.slice(all.indexOf(next))
    return { texts: texts.filter((json) => typeof json === 'string'), end: from, left }
  }

  #placeNow(from: ServedPlace, sinceMs: number): Place {
    const { pending, clock } = this.#parts
    return { from, atMs: clock.nowMs(), transaction: pending.end(), sinceMs }
  }

  /** Restores the cursor from a record that another gateway has written. */
  #placeOf({ from, ageMs }: FilterRecord): Place {
    const atMs = this.#parts.clock.nowMs() - ageMs
    return { from, atMs, transaction: 0, sinceMs: atMs - LATE_MS_MAX }
  }

  #record({ kind, param, reads, place }: KnownFilter): FilterRecord {
    const ageMs = Math.ceil(this.#parts.clock.nowMs() - place.atMs)
    return { kind, param, reads, from: place.from, ageMs }
  }
}

function wantedBy(method: string, params: unknown): Pick<FilterRecord, 'kind' | 'param'> {
  if (method === 'eth_newBlockFilter') {
    readParams(params)
    return { kind: 'blocks', param: null }
  }
  if (method === 'eth_newPendingTransactionFilter')
    return { kind: 'transactions', param: readParams(params, optional(boolean, false))[0] }
  deliveredLogs(readParams(params, required(logFilter))[0])
  return { kind: 'logs', param: bareFilter((params as readonly (object | null)[])[0] ?? {}) }
}

function notFound(): Error {
  return failed('server', 'filter not found')
}

function tryAgain(): Error {
  return failed('limit', 'too few replicas are reachable to look up or store this filter, try again')
}
