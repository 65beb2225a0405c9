/**
 * The `stateChanges` subscriptions of a process (docs/decisions/0100-state-changes-are-read-in-pages.md).
 *
 * Each subscriber is at one block, and the subscribers at the same block form a batch. Whenever the served head is
 * another block, the batch reads one page of `drover_getStateChanges` from there, and each subscriber gets the part that
 * its filter selects. Following the head, resuming, and waiting for the replicas are therefore the same procedure.
 *
 * Invariant: a subscriber gets the events of consecutive pages, each of which starts at the block of its last event.
 */
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import { isNodeHead } from '#chain/block/decided-head.ts'
import type { Clock } from '#io/clock.ts'
import { utf8 } from '#lib/bytes.ts'
import type { CallerKey } from '#lib/fairness/caller-key.ts'
import type { Scope } from '#lib/scope.ts'
import { Semaphore } from '#lib/semaphore.ts'
import type { StateFilter } from '#rpc/decode/state-filter.ts'
import { quantityText } from '#rpc/encode/encode.ts'
import { CODE, type RpcError } from '#rpc/errors.ts'
import { retryError } from '#rpc/retry-reasons.ts'
import { type Backpressure, Broadcast, type OwnerQueue } from '#rpc/subscriptions/broadcast.ts'
import { BLOCK_READ_TIMEOUT_MS, RESUME_RESPONSE_MS, subscriptionLimits } from '#rpc/subscriptions/limits.ts'
import type { ServedPosition } from '#rpc/subscriptions/machine/served-move.ts'
import type { EventMetrics } from '#rpc/subscriptions/metrics.ts'
import { type BlockReader, type BodyRequester, responseOf } from '#rpc/subscriptions/read-block.ts'
import { type Cursor, cursorAt, cursorText, parseCursor } from '#rpc/subscriptions/resume/cursor.ts'
import { matcherOf, narrow, type StateChange, type StateMatcher, type StatePage } from './change.ts'

const BACKLOG_BYTES_MAX = subscriptionLimits.stateBacklogBytesMax.value
const RETRY_MS = 200
/** Time after which the delivery of a page yields to the event loop. */
const SLICE_MS = 5

export interface StateConsumer {
  /** Receives one event as JSON. The bytes are shared among all consumers with the same filter. */
  readonly notify: (result: Uint8Array, at: Cursor) => Backpressure
  /** Receives the error that ends the subscription, after its last event. */
  readonly onError: (error: RpcError) => void
  /** Called when the subscription is closed for a reason that passes, so that it can be resumed. */
  readonly onLost: (reason: 'unreadable' | 'slow') => void
  /** The connection that the consumer shares with others. */
  readonly owner?: object
  readonly client?: CallerKey
}

export interface StateStreamDeps {
  readonly request: BodyRequester
  readonly blocks: Pick<BlockReader, 'parentOf'>
  readonly clock: Clock
  readonly metrics: Pick<EventMetrics, 'notifications'>
  /** Called when `size` has changed. */
  readonly onCountChange: () => void
}

interface Subscriber extends StateConsumer {
  readonly id: string
  readonly filter: StateFilter
  /** The JSON of `filter`. */
  readonly filterKey: string
  /** Undefined once the subscriber is closed. */
  queue: OwnerQueue<Subscriber, Cursor | RpcError> | undefined
  matcher?: StateMatcher
  /** The batch in which it waits for a read to begin. */
  batch?: Batch | undefined
  /** Present until its first read has shown whether its cursor can be resumed. */
  onResumed?: ((error?: RpcError) => void) | undefined
}

/** Where subscribers are, and how they read on. */
interface Place {
  /** Undefined before their first event. */
  readonly cursor: Cursor | undefined
  /** They have kept up with the head. Others wait for a permit to read. */
  readonly isLive?: boolean
  /** They read with this filter, because an unfiltered page has failed. */
  readonly filterKey?: string
  readonly failingSinceMs?: number
}

interface Batch extends Place {
  readonly key: string
  readonly subscribers: Set<Subscriber>
  /** Present once its read has been started. It ends the wait for a permit. */
  started?: AbortController
}

/** Serves state changes to subscribers until `scope` closes. */
export class StateStream {
  readonly #deps: StateStreamDeps
  readonly #scope: Scope
  readonly #subscribers = new Map<string, Subscriber>()
  readonly #batches = new Map<string, Batch>()
  readonly #permits = new Semaphore(subscriptionLimits.resumingMax.value, { fairShare: true })
  readonly #broadcast: Broadcast<Subscriber, Cursor | RpcError>
  /** The served head, unless replicas lack it because it follows a node. */
  #head: ServedPosition | undefined
  /** The newest head at which a subscription began, and the read of its parent, which all of those share. */
  #begun: { readonly hash: BlockHash; readonly parent: Promise<BlockRef | undefined> } | undefined

  constructor(deps: StateStreamDeps, scope: Scope) {
    this.#deps = deps
    this.#scope = scope
    this.#broadcast = new Broadcast(deps.clock, {
      queueOf: ({ queue }) => queue,
      deliver: (subscriber, result, at) => {
        if (!('code' in at)) return subscriber.notify(result, at)
        this.close(subscriber.id)
        subscriber.onError(at)
        return undefined
      },
      onOverflow: (subscriber) => this.#lose(subscriber, 'slow'),
    })
  }

  /** The number of open subscriptions. */
  get size(): number {
    return this.#subscribers.size
  }

  served(head: ServedPosition): void {
    this.#head = isNodeHead(head) ? undefined : head
    for (const batch of this.#batches.values()) this.#start(batch)
  }

  /** Registers a consumer. Its first event is an empty one for the served head. */
  open(id: string, filter: StateFilter, consumer: StateConsumer): void {
    this.#join([this.#register(id, filter, consumer)], { cursor: undefined, isLive: true })
  }

  /**
   * Registers a consumer for the events after `cursor`, which may come from another gateway or from a page.
   *
   * @returns the error if the first page fails, in which case the consumer is closed. If that page takes long or must
   *   wait for the replicas, it resolves without one, and `onError` reports a later failure.
   */
  async resume(
    id: string,
    filter: StateFilter,
    consumer: StateConsumer,
    cursor: Cursor,
  ): Promise<RpcError | undefined> {
    const subscriber = this.#register(id, filter, consumer)
    this.#join([subscriber], { cursor })
    if (subscriber.batch?.started === undefined) return undefined
    const { promise, resolve } = Promise.withResolvers<RpcError | undefined>()
    const patience = this.#deps.clock.after(RESUME_RESPONSE_MS, () => subscriber.onResumed?.())
    subscriber.onResumed = (error) => {
      subscriber.onResumed = undefined
      patience.cancel()
      if (error !== undefined) this.close(id)
      resolve(error)
    }
    return promise
  }

  close(id: string): void {
    const subscriber = this.#subscribers.get(id)
    if (subscriber === undefined) return
    this.#subscribers.delete(id)
    this.#deps.onCountChange()
    subscriber.queue = undefined
    subscriber.onResumed?.()
    const { batch } = subscriber
    if (batch === undefined || (batch.subscribers.delete(subscriber) && batch.subscribers.size > 0)) return
    this.#batches.delete(batch.key)
    batch.started?.abort('its subscribers are closed')
  }

  #register(id: string, filter: StateFilter, consumer: StateConsumer): Subscriber {
    const queue = this.#broadcast.queueOf(consumer.owner ?? consumer)
    const subscriber = { ...consumer, id, filter, filterKey: JSON.stringify(filter), queue }
    this.#subscribers.set(id, subscriber)
    this.#deps.onCountChange()
    return subscriber
  }

  /** Adds subscribers to the batch at a place, and starts its read unless they are known to be at the served head. */
  #join(subscribers: readonly Subscriber[], place: Place, when: 'now' | 'at the next head' = 'now'): void {
    const open = subscribers.filter(({ queue }) => queue !== undefined)
    if (open.length === 0) return
    // A caller's cursor may pair a real hash with a wrong number, so all of it counts.
    const key = `${place.cursor && cursorText(place.cursor)} ${place.isLive === true} ${place.filterKey}`
    const batch = this.#batches.get(key) ?? { ...place, key, subscribers: new Set() }
    this.#batches.set(key, batch)
    for (const subscriber of open) {
      batch.subscribers.add(subscriber)
      subscriber.batch = batch
    }
    if (when === 'now') this.#start(batch)
  }

  #start(batch: Batch): void {
    const { cursor, subscribers, isLive } = batch
    if (batch.started || this.#head === undefined) return
    if (isLive && cursor?.block.hash === this.#head.head.hash) return
    const { signal } = (batch.started = new AbortController())
    const caller = isLive ? undefined : subscribers.values().next().value?.client
    this.#scope.spawn('read state changes', async () => {
      // Subscribers that arrive during this wait share the read.
      if (!isLive && (await this.#permits.acquire({ caller, signal })) !== 'acquired') return
      if (!signal.aborted) await this.#advance(batch, caller)
      if (!isLive) this.#permits.release(caller)
    })
  }

  async #advance(batch: Batch, caller: CallerKey): Promise<void> {
    this.#batches.delete(batch.key)
    const subscribers = [...batch.subscribers]
    for (const subscriber of subscribers) subscriber.batch = undefined
    const { cursor, isLive = false } = batch
    const head = this.#head
    if (head === undefined) return this.#join(subscribers, { cursor, isLive })
    const groups = [...Map.groupBy(subscribers, ({ filterKey }) => filterKey).values()]
    const filter = groups.length === 1 ? subscribers[0]?.filter : undefined
    const page = await (cursor ? this.#readPage(cursor, filter ?? {}, caller) : this.#readFirstEvent(head))
    if ('code' in page) return this.#onFailure(batch, groups, page)
    for (const subscriber of subscribers) subscriber.onResumed?.()
    const { to } = parseCursor(page.cursor) as Cursor
    const served = await this.#deliver(page.changes, { groups, from: cursor, position: to.position })
    // This process has served the block, so its position need not be checked, and would only keep batches apart.
    const next = { cursor: cursorAt({ position: 0, head: to.head }), isLive: !page.more }
    const { ready = [], waiting = [] } = Object.groupBy(served, stateOf)
    this.#join(ready, next, page.more || this.#head !== head ? 'now' : 'at the next head')
    this.#joinWhenDrained(waiting, next.cursor)
  }

  async #readFirstEvent({ position, head }: ServedPosition): Promise<StatePage | RpcError> {
    const { number, hash } = head
    if (this.#begun?.hash !== hash) this.#begun = { hash, parent: this.#deps.blocks.parentOf(head) }
    const parentHash = (await this.#begun.parent)?.hash
    if (parentHash === undefined) {
      this.#begun = undefined
      return retryError('no_replica')
    }
    const first = { number: quantityText(number), hash, parentHash, reorg: false, accounts: {}, storage: {} }
    return { changes: [first], cursor: cursorText(cursorAt({ position, head })), more: false }
  }

  async #readPage(cursor: Cursor, filter: StateFilter, caller: CallerKey): Promise<StatePage | RpcError> {
    const call = {
      jsonrpc: '2.0',
      id: 1,
      method: 'drover_getStateChanges',
      params: [filter, cursorText(cursor)],
    }
    const text = await responseOf(
      await this.#deps.request(utf8(JSON.stringify(call)), this.#scope.signal, caller),
    )
    const { result, error } = JSON.parse(text ?? '{}') as { result?: StatePage; error?: RpcError }
    return result ?? error ?? retryError('no_replica')
  }

  /**
   * Queues the events for each group of subscribers with the same filter, and returns those that got them. The others
   * have too much unread, and will read the page again.
   */
  async #deliver(
    changes: readonly StateChange[],
    { groups, from, position }: { groups: Subscriber[][]; from: Cursor | undefined; position: number },
  ): Promise<Subscriber[]> {
    const { clock, metrics } = this.#deps
    const cursors = changes.map((change) => cursorAt({ position, head: refOf(change) }))
    const served: Subscriber[][] = []
    let sliceEndsMs = clock.nowMs() + SLICE_MS
    for (const group of groups) {
      const { ready = [], waiting = [] } = Object.groupBy(group, stateOf)
      this.#joinWhenDrained(waiting, from)
      const [first] = ready
      if (first === undefined) continue
      const matcher = (first.matcher ??= matcherOf(first.filter))
      const events = changes.map((change, i) => ({
        result: utf8(JSON.stringify(narrow(change, matcher))),
        at: cursors[i] as Cursor,
      }))
      metrics.notifications.add(ready.length * events.length)
      this.#broadcast.publish(ready, events)
      served.push(ready)
      if (clock.nowMs() < sliceEndsMs) continue
      await clock.sleep(0, this.#scope.signal)
      sliceEndsMs = clock.nowMs() + SLICE_MS
    }
    return served.flat()
  }

  #joinWhenDrained(subscribers: readonly Subscriber[], cursor: Cursor | undefined): void {
    for (const [queue, sharing] of Map.groupBy(subscribers, ({ queue }) => queue))
      if (queue !== undefined) this.#broadcast.whenDrained(queue, () => this.#join(sharing, { cursor }))
  }

  #onFailure(batch: Batch, groups: readonly Subscriber[][], error: RpcError): void {
    const { cursor, isLive = false, filterKey, failingSinceMs } = batch
    const subscribers = groups.flat()
    const isFinal = error.code === CODE.server
    // An error about the cursor names the oldest block. Any other may be due to keys that only some filters select.
    if (isFinal && error.data === undefined && groups.length > 1) {
      for (const group of groups) this.#join(group, { cursor, filterKey: (group[0] as Subscriber).filterKey })
      return
    }
    if (!isFinal && this.#head === undefined) return this.#join(subscribers, { cursor, isLive })
    for (const { onResumed } of subscribers) onResumed?.(isFinal ? error : retryError('cursor_ahead'))
    if (isFinal) return this.#broadcast.publish(subscribers, [{ result: new Uint8Array(0), at: error }])
    const { clock } = this.#deps
    const retry = {
      cursor,
      isLive,
      ...(filterKey && { filterKey }),
      failingSinceMs: failingSinceMs ?? clock.nowMs(),
    }
    if (clock.nowMs() - retry.failingSinceMs >= BLOCK_READ_TIMEOUT_MS)
      return subscribers.forEach((subscriber) => this.#lose(subscriber, 'unreadable'))
    this.#scope.spawn('retry a read of state changes', async (signal) => {
      await clock.sleep(RETRY_MS, signal)
      this.#join(subscribers, this.#head ? retry : { cursor, isLive })
    })
  }

  #lose(subscriber: Subscriber, reason: 'unreadable' | 'slow'): void {
    if (subscriber.queue === undefined) return
    this.close(subscriber.id)
    subscriber.onLost(reason)
  }
}

/** A subscriber waits while its connection has too much unread. */
function stateOf({ queue }: Subscriber): 'ready' | 'waiting' | 'closed' {
  return queue === undefined ? 'closed' : queue.bytes > BACKLOG_BYTES_MAX ? 'waiting' : 'ready'
}

function refOf({ number, hash }: StateChange): BlockRef {
  return { number: Number(number), hash }
}
