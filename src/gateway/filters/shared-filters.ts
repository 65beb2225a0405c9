/**
 * Polling filters in a gateway of several workers (docs/reference/gateway-processes.md). A filter is
 * owned by the worker that its id maps to, and the other workers forward their calls to that owner. Its
 * *cursor*, the point up to which its changes were reported, therefore stays in one thread, and polls on
 * different connections repeat no change. If the owner does not respond, a worker serves the filter from the
 * copy that the replicas store, as another gateway would.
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

/** A call that a worker forwards to a filter's owner. */
type Operation =
  | { readonly kind: 'uninstall' | 'criteria' }
  | {
      readonly kind: 'changes'
      /** The head that the request is bound to. */
      readonly at: ServedPosition | undefined
      /** The filter's state after an earlier poll in the same batch, if there was one. */
      readonly end: CachedFilter | undefined
    }

export type FilterMessage =
  | (Operation & { readonly id: string; readonly timeMs: number; readonly callerKey: CallerKey })
  /** Reports that the response to a poll was sent, so that the owner advances the cursor. */
  | { readonly kind: 'sent'; readonly id: string; readonly end: CachedFilter }
  /**
   * Has no effect. A worker's messages arrive in order, so its reply proves that all its earlier messages
   * have arrived.
   */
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
   * Forwards a call to the filter's owner, and returns the reply. Returns undefined if this worker must serve
   * the call itself, because it is the owner, the id is invalid, or the owner has not responded.
   *
   * @throws RpcFailure if the call has failed at the owner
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

  /** Handles a message from the worker with index `from`, and returns the result for its reply. */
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

  /**
   * Waits for a `sent` message about this filter that another worker may have under way. This is necessary because a
   * caller can receive a response, and poll again through `pollingWorker`, before that message has arrived here.
   */
  async #flush(id: string, pollingWorker: number): Promise<void> {
    const sender = this.#sending.get(id)
    if (sender === undefined || sender === pollingWorker) return

    await this.#peers.send(sender, { kind: 'flush' })
    if (this.#sending.peek(id) === sender) this.#sending.delete(id)
  }
}
