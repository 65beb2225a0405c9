/**
 * Polling filters in a gateway of several processes (docs/reference/gateway-processes.md). A filter belongs to the worker that its id
 * maps to, and the others pass their calls on to that owner. Its cursor therefore stays in one place, and polls on
 * different connections repeat no change. If the owner does not respond, a worker serves the filter from its record
 * on the replicas, as another gateway would.
 */
import { LRUCache } from 'lru-cache'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { Clock } from '#base/io/clock.ts'
import { type RpcError, RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { type ServedPosition, servedPositionOf } from '#ethereum/rpc/subscriptions/machine/served-move.ts'
import { CACHED_FILTERS_MAX, type CachedFilter } from './filter-cache.ts'
import { filterIdOf } from './filter-methods.ts'
import type { FilterLimits, Filters, FilterService, Poll } from './filters.ts'

type Limits = Omit<FilterLimits, 'bound'>

type Operation =
  | { readonly kind: 'uninstall' | 'criteria' }
  | {
      readonly kind: 'changes'
      readonly at: ServedPosition | undefined
      readonly end: CachedFilter | undefined
    }

export type FilterMessage =
  | (Operation & { readonly id: string; readonly timeMs: number; readonly callerKey: CallerKey })
  | { readonly kind: 'sent'; readonly id: string; readonly end: CachedFilter }
  /** Has no effect, but its reply arrives after every earlier message of that worker. */
  | { readonly kind: 'flush' }

export type FilterReply = { readonly result: unknown } | { readonly error: RpcError }

export interface FilterPeers {
  readonly index: number
  readonly count: number
  /** Sends a message to another worker. Resolves to undefined if that worker is down or unresponsive. */
  send(to: number, message: FilterMessage): Promise<FilterReply | undefined>
  onMessage(handler: (from: number, message: FilterMessage) => Promise<FilterReply>): void
}

/** Returns the index of the worker that owns a filter. */
export function ownerOf(id: string, count: number): number {
  return (Number.parseInt(id.slice(-6), 16) || 0) % count
}

export class SharedFilters implements FilterService {
  readonly #own: Filters
  readonly #peers: FilterPeers
  readonly #clock: Clock
  /** For each filter, the other worker that has the response to its last poll and has not reported it as sent. */
  readonly #sending = new LRUCache<string, number>({ max: CACHED_FILTERS_MAX })

  constructor(own: Filters, { peers, clock }: { readonly peers: FilterPeers; readonly clock: Clock }) {
    this.#own = own
    this.#peers = peers
    this.#clock = clock
    peers.onMessage((from, message) => this.#receive(from, message))
  }

  install(method: string, params: unknown, limits: FilterLimits): Promise<string> {
    return this.#own.install(method, params, limits)
  }

  async uninstall(params: unknown, limits: Limits): Promise<boolean> {
    const reply = await this.#askOwner(params, { kind: 'uninstall' }, limits)
    return reply === undefined ? this.#own.uninstall(params, limits) : (reply.result as boolean)
  }

  async criteria(params: unknown, limits: Limits): Promise<unknown> {
    const reply = await this.#askOwner(params, { kind: 'criteria' }, limits)
    return reply === undefined ? this.#own.criteria(params, limits) : reply.result
  }

  async changes(params: unknown, limits: FilterLimits, earlier?: Pick<Poll, 'end'>): Promise<Poll> {
    const id = filterIdOf({ params })
    if (id === undefined) return this.#own.changes(params, limits, earlier)
    const owner = ownerOf(id, this.#peers.count)
    if (owner === this.#peers.index) {
      await this.#flush(id, owner)
      return this.#own.changes(params, limits, earlier)
    }
    const bound = await limits.bound()
    const at = bound && servedPositionOf(bound)
    const reply = await this.#askOwner(params, { kind: 'changes', at, end: earlier?.end }, limits)
    if (reply === undefined) return this.#own.changes(params, limits, earlier)
    const { json, end } = reply.result as Omit<Poll, 'sent'>
    return { json, end, sent: () => void this.#peers.send(owner, { kind: 'sent', id, end }) }
  }

  /**
   * Returns undefined if this worker must serve the call itself.
   *
   * @throws RpcFailure the owner's
   */
  async #askOwner(params: unknown, operation: Operation, { untilMs, caller }: Limits) {
    const { index, count } = this.#peers
    const id = filterIdOf({ params })
    if (id === undefined || ownerOf(id, count) === index) return undefined
    const message = { ...operation, id, timeMs: untilMs - this.#clock.nowMs(), callerKey: caller.callerKey }
    const reply = await this.#peers.send(ownerOf(id, count), message)
    if (reply !== undefined && 'error' in reply) throw new RpcFailure(reply.error)
    return reply
  }

  async #receive(from: number, message: FilterMessage): Promise<FilterReply> {
    try {
      return { result: await this.#serve(from, message) }
    } catch (error) {
      if (error instanceof RpcFailure) return { error: error.error }
      throw error
    }
  }

  async #serve(from: number, message: FilterMessage): Promise<unknown> {
    if (message.kind === 'flush') return undefined
    const { id } = message
    if (message.kind === 'sent') {
      if (this.#sending.peek(id) === from) this.#sending.delete(id)
      return this.#own.sentElsewhere(id, message.end)
    }
    const caller = { signal: new AbortController().signal, callerKey: message.callerKey }
    const limits = { untilMs: this.#clock.nowMs() + message.timeMs, caller }
    if (message.kind !== 'changes') return this.#own[message.kind]([id], limits)
    await this.#flush(id, from)
    const earlier = message.end && { end: message.end }
    const { json, end } = await this.#own.changes([id], { ...limits, bound: async () => message.at }, earlier)
    this.#sending.set(id, from)
    return { json, end }
  }

  /** A caller can receive a response and poll through another worker before the first has reported it as sent. */
  async #flush(id: string, polling: number): Promise<void> {
    const sender = this.#sending.get(id)
    if (sender === undefined || sender === polling) return
    await this.#peers.send(sender, { kind: 'flush' })
    if (this.#sending.peek(id) === sender) this.#sending.delete(id)
  }
}
