/**
 * The `stateChanges` subscriptions of a process, which report each block's changed accounts and slots
 * (docs/develop/state-changes.md).
 *
 * Each subscriber has a *cursor*, which names the block of its last event, and the subscribers at the same
 * block form a *batch*. Whenever the served head is another block, the batch calls `drover_getStateChanges`
 * from its cursor. That returns a *page* with the events of the next blocks, and each subscriber gets the
 * part that its filter selects. Following the head, resuming, and waiting for the replicas are therefore the
 * same procedure. Only a few batches that are behind the head read at once, each with a *permit*.
 *
 * Invariant: a subscriber gets the events of consecutive pages, each of which starts at the block of its last
 * event. Once the replicas' state is *suspect*, because masters differ about a block, every subscription ends with an error.
 */
import type { MemoryBudget } from '#base/io/memory-budget.ts'
import { textKey } from '#ethereum/chain/codec/map-key.ts'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { isNodeHead } from '#ethereum/chain/block/decided-head.ts'
import type { Clock } from '#base/io/clock.ts'
import { equalBytes, utf8 } from '#base/lib/bytes.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { Scope } from '#base/lib/scope.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import type { StateFilter } from '#ethereum/rpc/decode/state-filter.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { CODE, type RpcError } from '#ethereum/rpc/server/errors.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { type Backpressure, Broadcast, type OwnerQueue } from '#ethereum/rpc/subscriptions/broadcast.ts'
import {
  BLOCK_READ_TIMEOUT_MS,
  RESUME_RESPONSE_MS,
  subscriptionLimits,
} from '#ethereum/rpc/subscriptions/limits.ts'
import type { ServedPosition } from '#ethereum/rpc/subscriptions/machine/served-move.ts'
import type { EventMetrics } from '#ethereum/rpc/subscriptions/metrics.ts'
import { type BlockReader, type BodyRequester, responseOf } from '#ethereum/rpc/subscriptions/read-block.ts'
import { type Cursor, cursorAt, cursorText, parseCursor } from '#ethereum/rpc/subscriptions/resume/cursor.ts'
import { matcherOf, narrow, type StateChange, type StateMatcher, type StatePage } from './change.ts'
import { EventIndex } from './event-index.ts'

const BACKLOG_BYTES_MAX = subscriptionLimits.stateBacklogBytesMax.value
/** The age of a connection's oldest unsent event at which its subscriptions pause. */
const BACKLOG_MS_MAX = 60_000
/**
 * The most events in a page. It bounds the time to encode a page for one filter, which is done without
 * yielding.
 */
const PAGE_EVENTS_MAX = quantityText(256)
const RETRY_MS = 200
/** Time after which the delivery of a page yields to the event loop. */
const SLICE_MS = 5
/**
 * The longest time for which subscribers that have received a page wait for the rest of their batch, before
 * they read the next one. Delivery can be slow, because a page is encoded once for each filter.
 */
const HOLD_MS = 100
/** How often the state is checked for suspicion while no head moves. */
const SUSPICION_CHECK_MS = 1_000
/** It is final, because the subscriber must not continue from its cursor. */
export const SUSPECT_CHANGES: RpcError = {
  code: CODE.server,
  message:
    'masters differ about a block, so earlier state changes may be wrong: discard your copy, and subscribe again without a cursor',
}
const WAITING = utf8('{"waiting":true}')
const CURRENT = utf8('{"waiting":false}')

export interface StateConsumer {
  /** Receives one event as JSON. The bytes are shared among all consumers with the same filter. */
  readonly notify: (result: Uint8Array, at: Cursor) => Backpressure
  /**
   * Receives `{"waiting":true}` when events are delayed because no replica can serve them, and
   * `{"waiting":false}` when they have reached the head. These notices arrive in order with the events.
   */
  readonly notifyWaiting?: (result: Uint8Array) => Backpressure
  /** Receives the error that ends the subscription, after its last event. */
  readonly onError: (error: RpcError) => void
  /** Called when the subscription is closed for a temporary reason, after which the caller can resume it. */
  readonly onLost: (reason: 'unreadable' | 'slow') => void
  /** The connection that the consumer shares with others. */
  readonly owner?: object
  readonly callerKey?: CallerKey
}

export interface StateStreamDeps {
  readonly request: BodyRequester
  readonly blocks: Pick<BlockReader, 'parentOf'>
  readonly clock: Clock
  readonly budget?: MemoryBudget | undefined
  readonly metrics: Pick<EventMetrics, 'notifications'>
  /** Returns true if masters differ about a block of the served feed. */
  readonly isStateSuspect: () => boolean
  /** Called when `size` has changed. */
  readonly onCountChange: () => void
}

interface Subscriber extends StateConsumer {
  readonly id: string
  readonly filter: StateFilter
  /** Equal filters have the same key. */
  readonly filterKey: string
  /** Undefined once the subscriber is closed. */
  queue: OwnerQueue<Subscriber, Cursor | RpcError | undefined> | undefined
  /** The last of `WAITING` and `CURRENT` that was queued for the subscriber. */
  reported?: Uint8Array
  matcher?: StateMatcher
  /** The batch in which the subscriber waits for a read to begin. */
  batch?: Batch | undefined
  /** Present until its first read has shown whether its cursor can be resumed. */
  onResumed?: ((error?: RpcError) => void) | undefined
}

/** The position of some subscribers in the stream, and how they read their next page. */
interface ReadPosition {
  /** The cursor of their last event, or undefined before the first one. */
  readonly cursor: Cursor | undefined
  /** True if they have kept up with the head. Otherwise they need a permit to read. */
  readonly isLive?: boolean
  /** Set if they read with their own filter, because an unfiltered page has failed. */
  readonly filterKey?: string | undefined
  /** Present while their read keeps failing. A retry with the same `body` object prefers another replica. */
  failure?: { readonly sinceMs: number; readonly body: Uint8Array | undefined } | undefined
}

interface Batch extends ReadPosition {
  readonly key: string
  readonly subscribers: Set<Subscriber>
  /**
   * The waits for a permit, one for each caller. The first caller to get a permit reads for the whole batch.
   * The map is empty until the batch is started.
   */
  readonly waits: Map<CallerKey, AbortController>
}

/** Serves state changes to subscribers until `scope` closes. */
export class StateStream {
  readonly #deps: StateStreamDeps
  readonly #scope: Scope
  readonly #subscribers = new Map<string, Subscriber>()
  readonly #batches = new Map<string, Batch>()
  readonly #permits = new Semaphore(subscriptionLimits.resumingMax.value, { fairShare: true })
  readonly #broadcast: Broadcast<Subscriber, Cursor | RpcError | undefined>

  /** The served head, or undefined while that is a node head, which the replicas lack. */
  #head: ServedPosition | undefined
  /**
   * The newest head at which a subscription began, and the read of its parent, which all subscriptions that
   * begin there share.
   */
  #begun: { readonly hash: BlockHash; readonly parent: Promise<BlockRef | undefined> } | undefined

  #isWatchingState = false

  constructor(deps: StateStreamDeps, scope: Scope) {
    this.#deps = deps
    this.#scope = scope
    this.#broadcast = new Broadcast(
      deps.clock,
      {
        queueOf: ({ queue }) => queue,
        deliver: (subscriber, result, at) => {
          // `at` is undefined for a `waiting` notice, a cursor for an event, or the error that ends the subscription.
          if (at === undefined) return subscriber.notifyWaiting?.(result)
          if (!('code' in at)) return subscriber.notify(result, at)
          this.close(subscriber.id)
          subscriber.onError(at)
          return undefined
        },
        onOverflow: (subscriber) => this.#lose(subscriber, 'slow'),
      },
      deps.budget,
    )
  }

  /** The number of open subscriptions. */
  get size(): number {
    return this.#subscribers.size
  }

  /** Records a new served head, and starts the read of each batch that is behind it. */
  served(head: ServedPosition): void {
    this.#head = isNodeHead(head) ? undefined : head
    if (this.#endIfSuspect()) return
    if (this.#head === undefined) return this.#report(this.#subscribers.values(), WAITING)
    for (const batch of this.#batches.values()) this.#start(batch, batch.subscribers)
  }

  /**
   * Registers a consumer. Its first event is an empty one for the served head.
   *
   * @returns a retryable error instead while the state is suspect
   */
  open(id: string, filter: StateFilter, consumer: StateConsumer): RpcError | undefined {
    if (this.#deps.isStateSuspect()) return retryError('suspect_state')

    this.#join([this.#register(id, filter, consumer)], { cursor: undefined, isLive: true })
    return undefined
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
    if (this.#deps.isStateSuspect()) return SUSPECT_CHANGES

    const subscriber = this.#register(id, filter, consumer)
    this.#join([subscriber], { cursor })
    if (this.#head === undefined) return undefined

    const { promise, resolve } = Promise.withResolvers<RpcError | undefined>()
    const responseTimer = this.#deps.clock.after(RESUME_RESPONSE_MS, () => subscriber.onResumed?.())
    subscriber.onResumed = (error) => {
      subscriber.onResumed = undefined
      responseTimer.cancel()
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
    if (batch?.subscribers.delete(subscriber) && batch.subscribers.size === 0) this.#remove(batch)
  }

  #register(id: string, filter: StateFilter, consumer: StateConsumer): Subscriber {
    const queue = this.#broadcast.queueOf(consumer.owner ?? consumer)
    const filterKey = textKey(JSON.stringify(filter))
    const subscriber = { ...consumer, id, filter, filterKey, queue }
    this.#subscribers.set(id, subscriber)
    this.#deps.onCountChange()
    this.#watchState()
    return subscriber
  }

  /** Checks the state periodically for as long as there are subscribers. */
  #watchState(): void {
    if (this.#isWatchingState) return
    this.#isWatchingState = true

    this.#scope.spawn('watch for suspect state', async (signal) => {
      while (this.size > 0) {
        await this.#deps.clock.sleep(SUSPICION_CHECK_MS, signal)
        this.#endIfSuspect()
      }
      this.#isWatchingState = false
    })
  }

  /** Ends all subscriptions with an error and returns true if the state is suspect. Their queued events are dropped. */
  #endIfSuspect(): boolean {
    if (!this.#deps.isStateSuspect()) return false

    for (const subscriber of [...this.#subscribers.values()]) {
      if (subscriber.onResumed !== undefined) {
        subscriber.onResumed(SUSPECT_CHANGES)
        continue
      }
      this.close(subscriber.id)
      subscriber.onError(SUSPECT_CHANGES)
    }
    return true
  }

  /** Adds subscribers to the batch at a position, and starts its read unless they are known to be at the served head. */
  #join(
    subscribers: readonly Subscriber[],
    at: ReadPosition,
    when: 'now' | 'at the next head' = 'now',
  ): void {
    const open = subscribers.filter(({ queue }) => queue !== undefined)
    if (open.length === 0) return

    // Put the whole cursor into the key, because a caller's cursor may pair a real hash with a wrong number.
    const key = `${at.cursor && cursorText(at.cursor)} ${at.isLive === true} ${at.filterKey}`
    const batch = this.#batches.get(key) ?? { ...at, key, subscribers: new Set(), waits: new Map() }
    this.#batches.set(key, batch)
    for (const subscriber of open) {
      batch.subscribers.add(subscriber)
      subscriber.batch = batch
    }

    if (when === 'now') this.#start(batch, open)
    else this.#report(open, CURRENT)
  }

  /**
   * Queues `WAITING` or `CURRENT` for the subscribers that want these notices, unless it would repeat their
   * last one.
   */
  #report(subscribers: Iterable<Subscriber>, result: Uint8Array): void {
    const due = [...subscribers].filter(({ notifyWaiting, reported }) => notifyWaiting && reported !== result)
    for (const subscriber of due) subscriber.reported = result
    if (due.length > 0) this.#broadcast.publish(due, [{ result, at: undefined }])
  }

  /**
   * Queues the read of a batch's next page on behalf of these subscribers. If the replicas lack the served
   * head, or the batch is already there, it only reports that. A batch that has kept up with the head reads
   * at once. Any other batch waits for a permit, in the name of each subscriber's caller.
   */
  #start(batch: Batch, subscribers: Iterable<Subscriber>): void {
    const { cursor, isLive, waits } = batch
    if (this.#head === undefined) return this.#report(subscribers, WAITING)
    if (isLive && cursor?.block.hash === this.#head.head.hash) {
      batch.failure = undefined
      return this.#report(subscribers, CURRENT)
    }

    for (const caller of isLive ? [undefined] : Array.from(subscribers, ({ callerKey }) => callerKey)) {
      if (waits.has(caller)) continue
      const wait = new AbortController()
      waits.set(caller, wait)
      this.#scope.spawn('read state changes', async () => {
        // Subscribers that arrive during this wait share the read.
        if (!isLive && (await this.#permits.acquire({ caller, signal: wait.signal })) !== 'acquired') return
        try {
          if (!wait.signal.aborted) await this.#advance(batch, caller)
        } finally {
          if (!isLive) this.#permits.release(caller)
        }
      })
    }
  }

  #remove(batch: Batch): void {
    this.#batches.delete(batch.key)
    for (const subscriber of batch.subscribers) subscriber.batch = undefined
    for (const wait of batch.waits.values()) wait.abort('the batch no longer waits')
  }

  /** Reads the next page for a batch, delivers it, and moves the subscribers to the batch at the page's end. */
  async #advance(batch: Batch, caller: CallerKey): Promise<void> {
    this.#remove(batch)
    const subscribers = [...batch.subscribers]
    const { cursor, isLive = false, failure } = batch
    const head = this.#head
    if (head === undefined) return this.#join(subscribers, { cursor, isLive })

    // Let the replica apply the filter if all subscribers share one. Otherwise read an unfiltered page, which
    // `#deliver` narrows for each group.
    const groups = [...Map.groupBy(subscribers, ({ filterKey }) => filterKey).values()]
    const filter = groups.length === 1 ? subscribers[0]?.filter : undefined
    const body = cursor && pageRequest(filter ?? {}, cursor, failure?.body)
    const page = await (body ? this.#readPage(body, caller) : this.#readFirstEvent(head))
    if (this.#endIfSuspect()) return
    if ('code' in page) return this.#onFailure(batch, { groups, body }, page)

    for (const subscriber of subscribers) subscriber.onResumed?.()
    const end = parseCursor(page.cursor) as Cursor

    // A cursor also has a feed position, by which a server checks whether it has reached the cursor's block.
    // That is needless here, because this process has served the block. Reset the position to 0, so that all
    // subscribers at this block share a batch. Drop the generation too, so that they continue across a feed switch,
    // because suspect state would have ended their subscriptions.
    const next = { cursor: cursorAt({ position: 0, head: end.block }), isLive: !page.more }
    for await (const served of this.#deliver(page.changes, { groups, from: cursor, end }))
      this.#join(
        this.#readyAmong(served, next.cursor),
        next,
        page.more || this.#head !== head ? 'now' : 'at the next head',
      )
  }

  /** Builds the page with which a new subscription begins: one empty event for the served head. */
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

  async #readPage(body: Uint8Array, caller: CallerKey): Promise<StatePage | RpcError> {
    const text = await responseOf(await this.#deps.request(body, this.#scope.signal, caller))
    const { result, error } = JSON.parse(text ?? '{}') as { result?: StatePage; error?: RpcError }
    return result ?? error ?? retryError('no_replica')
  }

  /**
   * Queues the events for each group of subscribers with the same filter, and yields the subscribers that got
   * them. The callers with the fewest filters are served first, and are yielded early if serving the
   * remaining callers takes long.
   */
  async *#deliver(
    changes: readonly StateChange[],
    { groups, from, end }: { groups: Subscriber[][]; from: Cursor | undefined; end: Cursor },
  ): AsyncGenerator<Subscriber[]> {
    const { clock, metrics } = this.#deps

    const { position } = end.to
    const cursors = changes.map((change) => cursorAt({ position, head: refOf(change) }, end.generation))
    const index = new EventIndex()
    let sliceEndsMs = clock.nowMs() + SLICE_MS
    let holdEndsMs = clock.nowMs() + HOLD_MS
    const served: Subscriber[][] = []

    for (const tier of byFiltersOfCaller(groups)) {
      const inTier: Subscriber[][] = []
      for (const group of tier) {
        if (clock.nowMs() >= sliceEndsMs) {
          if (clock.nowMs() >= holdEndsMs && served.length > 0) {
            yield served.splice(0).flat()
            holdEndsMs = clock.nowMs() + HOLD_MS
          }
          await clock.sleep(0, this.#scope.signal)
          sliceEndsMs = clock.nowMs() + SLICE_MS
        }

        const ready = this.#readyAmong(group, from)
        const [first] = ready
        if (first === undefined) continue

        const matcher = (first.matcher ??= matcherOf(first.filter))
        const events = changes.map((change, i) => ({
          result: utf8(JSON.stringify(narrow(change, matcher, index))),
          at: cursors[i] as Cursor,
        }))

        metrics.notifications.add(ready.length * events.length)
        this.#broadcast.publish(ready, events)
        inTier.push(ready)
      }
      served.push(inTier.flat())
    }

    yield served.flat()
  }

  /**
   * Returns the subscribers that can take more events. Any other subscriber continues from `cursor` once its
   * connection has drained.
   */
  #readyAmong(subscribers: readonly Subscriber[], cursor: Cursor | undefined): Subscriber[] {
    const nowMs = this.#deps.clock.nowMs()
    return [...Map.groupBy(subscribers, ({ queue }) => queue)].flatMap(([queue, sharing]) => {
      if (queue === undefined) return []
      const lagMs = nowMs - (queue.first?.batch.publishedMs ?? nowMs)
      if (queue.bytes <= BACKLOG_BYTES_MAX && lagMs <= BACKLOG_MS_MAX) return sharing
      this.#broadcast.whenDrained(queue, () => this.#join(sharing, { cursor }))
      return []
    })
  }

  /**
   * Handles a failed read. If the error may be due to the unfiltered page, each filter's subscribers read
   * again on their own. Otherwise a *final* error (-32000) ends the subscriptions. Any other error is retried
   * until `BLOCK_READ_TIMEOUT_MS` has passed, not counting a time in which the served head is a node head.
   */
  #onFailure(
    { cursor, isLive = false, filterKey, failure }: Batch,
    { groups, body }: { groups: readonly Subscriber[][]; body: Uint8Array | undefined },
    error: RpcError,
  ): void {
    const subscribers = groups.flat()
    const isFinal = error.code === CODE.server

    // Let each group read with its own filter if the error may be due to keys that only some filters select.
    // That is so for a timeout, and for a final error without `data`. One with `data` is about the cursor,
    // and names the oldest block that can be read.
    const mayDependOnFilter = isFinal ? error.data === undefined : error.code === CODE.timeout
    if (mayDependOnFilter && groups.length > 1) {
      for (const group of groups) this.#join(group, { cursor, filterKey: (group[0] as Subscriber).filterKey })
      return
    }

    // Do not count this as a failure while the replicas lack the served head. Wait for them instead.
    if (!isFinal && this.#head === undefined) return this.#join(subscribers, { cursor, isLive })

    // Fail the `resume` calls that are waiting for this page, which closes their subscribers.
    for (const { onResumed } of subscribers) onResumed?.(isFinal ? error : retryError('cursor_ahead'))
    if (isFinal) return this.#broadcast.publish(subscribers, [{ result: new Uint8Array(0), at: error }])
    this.#report(subscribers, WAITING)

    const { clock } = this.#deps
    const { sinceMs = clock.nowMs() } = failure ?? {}
    if (clock.nowMs() - sinceMs >= BLOCK_READ_TIMEOUT_MS)
      return subscribers.forEach((subscriber) => this.#lose(subscriber, 'unreadable'))

    this.#scope.spawn('retry a read of state changes', async (signal) => {
      await clock.sleep(RETRY_MS, signal)
      this.#join(subscribers, { cursor, isLive, filterKey, failure: this.#head && { sinceMs, body } })
    })
  }

  #lose(subscriber: Subscriber, reason: 'unreadable' | 'slow'): void {
    if (subscriber.queue === undefined) return
    this.close(subscriber.id)
    subscriber.onLost(reason)
  }
}

/** Encodes the call for a page. Returns `previous` if that is the same call. */
function pageRequest(filter: StateFilter, cursor: Cursor, previous: Uint8Array | undefined): Uint8Array {
  const params = [filter, cursorText(cursor), PAGE_EVENTS_MAX]
  const body = utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'drover_getStateChanges', params }))
  return previous !== undefined && equalBytes(previous, body) ? previous : body
}

/**
 * Sorts groups into tiers by how many groups their caller has, fewest first. A group that several callers
 * share is ranked by the caller with the fewest.
 */
function byFiltersOfCaller(groups: readonly Subscriber[][]): Subscriber[][][] {
  const counts = new Map<CallerKey, number>()
  for (const group of groups)
    for (const caller of new Set(group.map(({ callerKey }) => callerKey)))
      counts.set(caller, (counts.get(caller) ?? 0) + 1)

  const tiers = Map.groupBy(groups, (group) =>
    group.reduce((least, { callerKey }) => Math.min(least, counts.get(callerKey) as number), Infinity),
  )
  return [...tiers].sort(([a], [b]) => a - b).map(([, tier]) => tier)
}

function refOf({ number, hash }: StateChange): BlockRef {
  return { number: Number(number), hash }
}
