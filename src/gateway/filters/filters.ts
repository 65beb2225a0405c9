/**
 * Polled filters (docs/subscriptions.md). A filter outlives its gateway: replicas hold its record with the place where the next answer
 * begins. They hold it before an answer leaves, and hear of the answer's end once the user's connection has taken it. So after a failure
 * a change may come twice, but none is lost. What the gateway itself knows of a filter only saves questions.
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

/** Gateways hear of one transaction at different times. */
const LATE_MS_MAX = 1_000
/** How long a filter survives while no replica has the block it needs. Longer than a replica restart. */
const STALLED_TIMEOUT_MS = 60_000
const ID = /^0x[1-9a-f][0-9a-f]{0,31}$/

export interface FilterLimits {
  /** The head of the whole body; undefined if there is none in time. */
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

/** Every method throws RpcFailure. */
export class Filters {
  readonly #parts: FiltersParts

  constructor(parts: FiltersParts) {
    this.#parts = parts
  }

  /** @returns the id of the new filter */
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

  /** @returns whether there was such a filter */
  async end(params: unknown, { asker }: FilterLimits): Promise<boolean> {
    const [id] = readParams(params, subscriptionId)
    this.#parts.known.drop(id)
    const ended = ID.test(id) && (await this.#parts.records.end(id, asker))
    if (ended === 'unknown') throw tryAgain()
    return ended
  }

  /** The criteria of a filter of logs, as its user gave them. */
  async criteria(params: unknown, { asker }: Pick<FilterLimits, 'asker'>): Promise<unknown> {
    const { kind, param } = await this.#find(readParams(params, subscriptionId)[0], asker)
    if (kind !== 'logs') throw notFound()
    return param
  }

  /** The changes as a JSON text. `sent` is to be called once the user's connection has taken them. */
  async changes(params: unknown, limits: FilterLimits): Promise<{ json: string; sent: () => void }> {
    const { known, records } = this.#parts
    const [id] = readParams(params, subscriptionId)
    const filter = await this.#find(id, limits.asker)
    // A gateway without a read grant cannot know that nothing has changed.
    const at = await limits.bound()
    if (at === undefined) throw tryAgain()
    const held = await records.keep(id, this.#record(filter), limits.asker)
    if (held === 'unknown') throw tryAgain()
    // Another gateway has answered meanwhile.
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
        if (reads <= filter.reads) return // two polls at once had the same changes
        const { left = [] } = changes
        const transaction = place.transaction - left.length
        // Other gateways know the place only by its time.
        const atMs = left.reduce((first, each) => Math.min(first, each.atMs), place.atMs)
        Object.assign(filter, { reads, place: { ...place, from: changes.end, transaction, atMs } })
        // Not the user's signal: replicas hear of it also when the user has gone.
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
    await pending.begun() // masters tell again what was announced meanwhile
    return found
  }

  /**
   * A block that no replica shows now may be on one that is away, so the filter stays. But the block may be gone for
   * good, as after a rebase, and a user makes a new filter only after `filter not found`. The gateway cannot tell
   * the two cases apart, so the wait is short.
   */
  async #unreadable(id: string, { place }: KnownFilter, asker: Asker): Promise<Error> {
    const { known, records, clock } = this.#parts
    place.stuckAtMs ??= clock.nowMs()
    if (clock.nowMs() - place.stuckAtMs < STALLED_TIMEOUT_MS)
      return failed('limit', 'no replica has shown a block that this filter needs, try again')
    known.drop(id)
    await records.end(id, asker)
    return notFound()
  }

  /** Undefined if a block between the two places could not be read. */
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

  /** The place in a record that another gateway has written. */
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
  return failed('limit', 'too few replicas can be asked about this filter now, try again')
}
