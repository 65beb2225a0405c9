/**
 * Fans events out to their consumers, a limited number per event loop turn. A socket write takes about 10 µs,
 * so one event for thousands of subscribers would otherwise delay every request.
 *
 * Each owner, such as a connection, has a queue from which its consumers receive events in order. Queues are
 * served round-robin, so an owner with thousands of subscriptions does not delay the others.
 */
import type { Clock } from '#io/clock.ts'
import { subscriptionLimits } from './limits.ts'

const PER_TURN_MAX = 1_000
/**
 * The budget per turn starts small and doubles, because a block's logs follow just after its header and
 * should share its writes.
 */
const FIRST_TURN_MAX = 100
/** Limit of notifications added to their owners' queues in one turn. */
const ENQUEUED_PER_TURN_MAX = 20_000
/** Notifications delivered to one owner before the next is served. A connection sends them in one write. */
const SHARE_MAX = 25
const QUEUE_LENGTH_MAX = subscriptionLimits.queuedNotificationsMax.value
/** Events waiting for fan-out; above it the WebSockets with the longest queues are closed. */
const DEFERRED_EVENTS_MAX = 8_192
/**
 * When the total limit is reached, a queue longer than this is dropped. Ten thousand callers may each
 * legitimately await 1,000 logs.
 */
const LONG_QUEUE = 2_048
/** Notifications queued for all WebSockets. Above it, events wait before they are fanned out. */
export const TOTAL_QUEUED_MAX = 2 ** 21

export interface BroadcastEvents<Id, At> {
  /** Returns the queue of a consumer, or undefined if the consumer is closed. */
  readonly queueOf: (id: Id) => OwnerQueue<Id, At> | undefined
  /** Delivers one event: synchronously for the first consumers, and in later turns for the rest. */
  readonly deliver: (id: Id, result: Uint8Array, at: At) => void
  /** Called when the queue of this consumer's owner has overflowed and its events were dropped. */
  readonly onOverflow: (id: Id) => void
}

interface PendingEvent<Id, At> {
  readonly ids: readonly Id[]
  readonly result: Uint8Array
  readonly at: At
  /** The number of `ids` that are already queued. */
  enqueued: number
}

/** The notifications of one owner, as a linked list. */
export interface OwnerQueue<Id, At> {
  first: Notification<Id, At> | undefined
  last: Notification<Id, At> | undefined
  length: number
  /** Whether the queue is in the round-robin list. It may have been emptied since it was added. */
  isDue: boolean
}

interface Notification<Id, At> {
  readonly id: Id
  readonly event: PendingEvent<Id, At>
  next: Notification<Id, At> | undefined
}

/** Delivers published events to their consumers, fairly among owners and within a budget per turn. */
export class Broadcast<Id, At> {
  readonly #clock: Clock
  readonly #events: BroadcastEvents<Id, At>
  /** Events that are not yet in the queues of all their consumers. */
  readonly #backlog: PendingEvent<Id, At>[] = []
  readonly #queues = new WeakMap<object, OwnerQueue<Id, At>>()
  /** Round-robin list of queues. The one that has waited longest is first. */
  readonly #due: OwnerQueue<Id, At>[] = []
  /**
   * Number of queues in `due` that the running `send` has served. A consumer may re-enter `send` during
   * delivery.
   */
  #served = 0
  #perTurn = FIRST_TURN_MAX
  #budget = FIRST_TURN_MAX
  #enqueueBudget = ENQUEUED_PER_TURN_MAX
  #isScheduled = false
  #totalQueued = 0

  constructor(clock: Clock, events: BroadcastEvents<Id, At>) {
    this.#clock = clock
    this.#events = events
  }

  /**
   * Returns an owner's queue. Its consumers should retain it, because a lookup per notification would miss
   * the CPU cache.
   */
  queueOf(owner: object): OwnerQueue<Id, At> {
    const ownerQueue = this.#queues.get(owner) ?? {
      first: undefined,
      last: undefined,
      length: 0,
      isDue: false,
    }
    this.#queues.set(owner, ownerQueue)
    return ownerQueue
  }

  publish(ids: readonly Id[], result: Uint8Array, at: At): void {
    this.#backlog.push({ ids, result, at, enqueued: 0 })
    this.#send()
  }

  #send(): void {
    this.#fanOut()
    // Not `shift`, which moves the whole of a long array each time.
    while (this.#budget > 0 && this.#served < this.#due.length)
      this.#deliverShare(this.#due[this.#served++] as OwnerQueue<Id, At>)
    if (this.#served > 0) this.#due.splice(0, this.#served)
    this.#served = 0
    if (this.#isScheduled) return
    this.#isScheduled = true
    this.#clock.after(0, () => this.#nextTurn())
  }

  #nextTurn(): void {
    this.#isScheduled = false
    this.#shedLoad()
    const isDone = this.#backlog.length === 0 && this.#due.length === 0
    this.#budget = this.#perTurn = isDone ? FIRST_TURN_MAX : Math.min(2 * this.#perTurn, PER_TURN_MAX)
    this.#enqueueBudget = ENQUEUED_PER_TURN_MAX
    if (!isDone) this.#send()
  }

  #fanOut(): void {
    for (
      let event = this.#backlog[0];
      event && this.#enqueueBudget > 0 && this.#totalQueued < TOTAL_QUEUED_MAX;
      event = this.#backlog[0], this.#enqueueBudget--
    )
      if (event.enqueued < event.ids.length) this.#enqueue(event.ids[event.enqueued++] as Id, event)
      else this.#backlog.shift()
  }

  #enqueue(id: Id, event: PendingEvent<Id, At>): void {
    const ownerQueue = this.#events.queueOf(id)
    if (ownerQueue === undefined) return
    const last = { id, event, next: undefined }
    if (ownerQueue.last === undefined) ownerQueue.first = last
    else ownerQueue.last.next = last
    ownerQueue.last = last
    if (!ownerQueue.isDue) this.#due.push(ownerQueue)
    ownerQueue.isDue = true
    this.#totalQueued++
    if (++ownerQueue.length > QUEUE_LENGTH_MAX) this.#dropQueue(ownerQueue)
  }

  #deliverShare(ownerQueue: OwnerQueue<Id, At>): void {
    for (
      let delivered = 0;
      ownerQueue.first !== undefined && delivered < SHARE_MAX && this.#budget > 0;
      delivered++, this.#budget--
    ) {
      const { id, event, next } = ownerQueue.first
      ownerQueue.first = next
      if (--ownerQueue.length === 0) ownerQueue.last = undefined
      this.#totalQueued--
      if (this.#events.queueOf(id) !== undefined) this.#events.deliver(id, event.result, event.at)
    }
    if (ownerQueue.length > 0) this.#due.push(ownerQueue)
    else ownerQueue.isDue = false
  }

  /**
   * Drops the longest queue if the total limit is reached. Runs once per turn, because it scans all queues.
   */
  #shedLoad(): void {
    if (this.#totalQueued < TOTAL_QUEUED_MAX - PER_TURN_MAX) return
    const longest = this.#due.reduce((a, b) => (b.length > a.length ? b : a))
    if (longest.length > LONG_QUEUE || this.#backlog.length > DEFERRED_EVENTS_MAX) this.#dropQueue(longest)
  }

  #dropQueue(ownerQueue: OwnerQueue<Id, At>): void {
    const { first } = ownerQueue
    this.#totalQueued -= ownerQueue.length
    ownerQueue.first = ownerQueue.last = undefined
    ownerQueue.length = 0
    // Find a consumer that is still open: some may be closed while others are waiting.
    for (let one = first; one !== undefined; one = one.next)
      if (this.#events.queueOf(one.id) !== undefined) return this.#events.onOverflow(one.id)
  }
}
