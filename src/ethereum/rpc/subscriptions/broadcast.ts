/**
 * Fans events out to their consumers, at each reader's pace and a limited number per event loop turn. A socket
 * write takes about 10 µs, so one event for thousands of subscribers would otherwise delay every request.
 *
 * A *consumer* is one subscription, and its *owner* is usually its connection. Events are published in
 * *batches*, such as the matching logs of a block, which all consumers share. Each owner has a queue of
 * *positions*, each of which is one consumer's progress through one batch. So a slow reader costs a few bytes
 * per block, however large the block is. Queues are served round-robin, so an owner with thousands of
 * subscriptions does not delay the other owners. The owner that is furthest behind is dropped only when memory
 * is short.
 */
import type { Clock } from '#base/io/clock.ts'
import { FIXED_BUDGET, type MemoryBudget } from '#base/io/memory-budget.ts'
import { subscriptionLimits } from './limits.ts'

/** The most notifications that are delivered in one event loop turn. */
const PER_TURN_MAX = 1_000
/**
 * The budget of notifications for the first turn, which doubles in each further one. It starts small because
 * a block's logs follow just after its header, and should share the header's socket writes.
 */
const FIRST_TURN_MAX = 100
/** Limit of positions added to their owners' queues in one turn. */
const ENQUEUED_PER_TURN_MAX = 20_000
/** Notifications delivered to one owner before the next is served. A connection sends them in one write. */
const SHARE_MAX = 25
const QUEUED_FLOOR_BYTES = subscriptionLimits.queuedNotificationsBytesMax.value
/** Estimated memory of a position, of an event besides its result, and of a reference to an event. */
const POSITION_BYTES = 64
const EVENT_BYTES = 256
const REFERENCE_BYTES = 8

/** A promise if the reader cannot take more notifications until it resolves. It never rejects. */
export type Backpressure = Promise<void> | undefined

export interface BroadcastEvent<At> {
  readonly result: Uint8Array
  /** Passed to `deliver` with the result. It is usually the event's cursor. */
  readonly at: At
}

export interface BroadcastEvents<Id, At> {
  /** Returns the queue of a consumer, or undefined if the consumer is closed. */
  readonly queueOf: (id: Id) => OwnerQueue<Id, At> | undefined
  /** Delivers one event: synchronously for the first consumers, and in later turns for the rest. */
  readonly deliver: (id: Id, result: Uint8Array, at: At) => Backpressure
  /** Called when this consumer's owner has fallen too far behind and its events were dropped. */
  readonly onOverflow: (id: Id) => void
}

interface Batch<Id, At> {
  readonly ids: readonly Id[]
  readonly events: readonly BroadcastEvent<At>[]
  readonly bytes: number
  readonly publishedMs: number
  /** The number of `ids` that are already queued. */
  enqueued: number
  /** The reference count: the number of positions in this batch, plus one until all its `ids` are queued. */
  references: number
}

/** The undelivered events of one owner, as a linked list. */
export interface OwnerQueue<Id, At> {
  first: Position<Id, At> | undefined
  last: Position<Id, At> | undefined
  /** The size of the batches in this queue, whether or not other queues share them. */
  bytes: number
  /** A queue that is `due` is in the round-robin list. It may have been emptied since it was added. */
  state: 'idle' | 'due' | 'paused'
  onDrained?: (() => void)[]
}

/** One consumer's progress through one batch. */
interface Position<Id, At> {
  readonly id: Id
  readonly batch: Batch<Id, At>
  /** The next event to deliver. */
  index: number
  next: Position<Id, At> | undefined
}

/** Delivers published events to their consumers, fairly among owners and within a budget per turn. */
export class Broadcast<Id, At> {
  readonly #clock: Clock
  readonly #memory: MemoryBudget
  readonly #events: BroadcastEvents<Id, At>
  /** Batches that are not yet in the queues of all their consumers. */
  readonly #backlog: Batch<Id, At>[] = []
  readonly #queues = new WeakMap<object, OwnerQueue<Id, At>>()
  /** Round-robin list of queues. The one that has waited longest is first. */
  readonly #due: OwnerQueue<Id, At>[] = []
  readonly #paused = new Set<OwnerQueue<Id, At>>()
  /** The number of batches that hold each event. */
  readonly #batchCounts = new Map<BroadcastEvent<At>, number>()

  #perTurn = FIRST_TURN_MAX
  #budget = FIRST_TURN_MAX
  #enqueueBudget = ENQUEUED_PER_TURN_MAX
  #isScheduled = false
  #isSending = false
  #queuedBytes = 0

  constructor(clock: Clock, events: BroadcastEvents<Id, At>, memory = FIXED_BUDGET) {
    this.#memory = memory
    this.#clock = clock
    this.#events = events
  }

  /**
   * Returns an owner's queue. Its consumers should retain it, because a lookup per notification would miss
   * the CPU cache.
   */
  queueOf(owner: object): OwnerQueue<Id, At> {
    const queue = this.#queues.get(owner) ?? { first: undefined, last: undefined, bytes: 0, state: 'idle' }
    this.#queues.set(owner, queue)
    return queue
  }

  /** Calls back once a queue is empty. */
  whenDrained(queue: OwnerQueue<Id, At>, callback: () => void): void {
    if (queue.first === undefined) callback()
    else (queue.onDrained ??= []).push(callback)
  }

  /** Sends all of `events`, in order, to each of `ids`. Batches may share events. */
  publish(ids: readonly Id[], events: readonly BroadcastEvent<At>[]): void {
    if (ids.length === 0 || events.length === 0) return

    const bytes = events.reduce((sum, { result }) => sum + result.length, POSITION_BYTES)
    this.#count(events, 1)
    this.#backlog.push({ ids, events, bytes, publishedMs: this.#clock.nowMs(), enqueued: 0, references: 1 })
    this.#send()
  }

  /** Delivers as much as this turn's budget allows, and schedules the next turn. */
  #send(): void {
    if (!this.#isScheduled) this.#clock.after(0, () => this.#nextTurn())
    this.#isScheduled = true
    if (this.#isSending) return // a consumer has published during delivery

    this.#isSending = true
    try {
      this.#fanOut()

      // Remove the served queues in one step, because each `shift` would move the whole of a long array.
      let served = 0
      while (this.#budget > 0 && served < this.#due.length)
        this.#deliverShare(this.#due[served++] as OwnerQueue<Id, At>)
      if (served > 0) this.#due.splice(0, served)
    } finally {
      this.#isSending = false
    }
  }

  #nextTurn(): void {
    this.#isScheduled = false
    const isDone = !this.#shedLoad() && this.#backlog.length === 0 && this.#due.length === 0
    this.#perTurn = isDone ? FIRST_TURN_MAX : Math.min(2 * this.#perTurn, PER_TURN_MAX)
    this.#budget = this.#perTurn
    this.#enqueueBudget = ENQUEUED_PER_TURN_MAX
    if (!isDone) this.#send()
  }

  /** Adds the batches of the backlog to their consumers' queues, within this turn's budget. */
  #fanOut(): void {
    while (this.#backlog.length > 0 && this.#enqueueBudget > 0) {
      const batch = this.#backlog[0] as Batch<Id, At>
      if (batch.enqueued < batch.ids.length) this.#enqueue(batch.ids[batch.enqueued++] as Id, batch)
      else this.#release(this.#backlog.shift() as Batch<Id, At>)
      this.#enqueueBudget--
    }
  }

  #enqueue(id: Id, batch: Batch<Id, At>): void {
    const queue = this.#events.queueOf(id)
    if (queue === undefined) return

    const last = { id, batch, index: 0, next: undefined }
    if (queue.last === undefined) queue.first = last
    else queue.last.next = last
    queue.last = last

    queue.bytes += batch.bytes
    batch.references++
    this.#queuedBytes += POSITION_BYTES

    if (queue.state === 'idle') this.#schedule(queue)
  }

  #schedule(queue: OwnerQueue<Id, At>): void {
    queue.state = queue.first === undefined ? 'idle' : 'due'
    if (queue.state === 'due') this.#due.push(queue)
  }

  #deliverShare(queue: OwnerQueue<Id, At>): void {
    for (let left = SHARE_MAX; queue.first !== undefined && left > 0 && this.#budget > 0; left--) {
      const { id, batch } = queue.first
      const { result, at } = batch.events[queue.first.index++] as BroadcastEvent<At>

      const isOpen = this.#events.queueOf(id) !== undefined
      if (!isOpen || queue.first.index === batch.events.length) this.#shift(queue)
      this.#budget--
      const backpressure = isOpen ? this.#events.deliver(id, result, at) : undefined
      if (backpressure !== undefined) return this.#pause(queue, backpressure)
    }
    this.#schedule(queue)
  }

  #pause(queue: OwnerQueue<Id, At>, until: Promise<void>): void {
    queue.state = 'paused'
    this.#paused.add(queue)
    void until.then(() => {
      this.#paused.delete(queue)
      this.#schedule(queue)
      this.#send()
    })
  }

  /** Removes the first position of a queue. */
  #shift(queue: OwnerQueue<Id, At>): void {
    const { batch, next } = queue.first as Position<Id, At>
    queue.first = next
    queue.bytes -= batch.bytes
    this.#queuedBytes -= POSITION_BYTES
    this.#release(batch)

    if (next !== undefined) return
    queue.last = undefined
    for (const callback of queue.onDrained?.splice(0) ?? []) callback()
  }

  #release(batch: Batch<Id, At>): void {
    if (--batch.references === 0) this.#count(batch.events, -1)
  }

  /** Counts the memory of a batch that is added or removed. An event counts once for all its batches. */
  #count(events: readonly BroadcastEvent<At>[], change: 1 | -1): void {
    this.#queuedBytes += change * REFERENCE_BYTES * events.length
    for (const event of events) {
      const before = this.#batchCounts.get(event) ?? 0
      const after = before + change
      if (after === 0) this.#batchCounts.delete(event)
      else this.#batchCounts.set(event, after)
      if (before === 0 || after === 0) this.#queuedBytes += change * (EVENT_BYTES + event.result.length)
    }
  }

  /**
   * Drops the largest queue if the memory limit is exceeded, and returns whether it did. Runs once per turn,
   * because it scans all queues.
   */
  #shedLoad(): boolean {
    if (!this.#memory.isExceeded(this.#queuedBytes, QUEUED_FLOOR_BYTES)) return false

    let largest: OwnerQueue<Id, At> | undefined
    for (const queues of [this.#due, this.#paused])
      for (const queue of queues) if (queue.bytes > (largest?.bytes ?? 0)) largest = queue

    if (largest !== undefined) this.#drop(largest)
    return largest !== undefined
  }

  /** Discards all events of a queue, and reports the overflow to each open consumer that had some. */
  #drop(queue: OwnerQueue<Id, At>): void {
    const ids = new Set<Id>()
    while (queue.first !== undefined) {
      ids.add(queue.first.id)
      this.#shift(queue)
    }

    for (const id of ids) if (this.#events.queueOf(id) !== undefined) this.#events.onOverflow(id)
  }
}
