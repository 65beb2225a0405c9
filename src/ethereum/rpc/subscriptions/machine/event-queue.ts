/**
 * The ordered queue of block events for one kind of subscription, such as `logs`, together with its
 * *consumers*, the open subscriptions of that kind. Each change of the served head is a numbered *move*. An
 * event is *due* for the consumers that were opened before its move.
 *
 * Matching an event may take several time slices. It stays first in the queue until its last delivery, so nothing overtakes it.
 */
import type { BlockData } from './block-data.ts'
import type { BlockChange, ServedPosition } from './served-move.ts'
import type { Work } from './work.ts'

/** The cost of a delivery, besides that of its consumers and results, and of each of those. */
const DELIVERY_UNITS = 20
const ELEMENT_UNITS = 3

/**
 * The data of a block that an event needs: `header` is a `newHeads` result, and `receipts` the result of
 * `eth_getBlockReceipts`.
 */
export type BlockPart = 'header' | 'receipts'

export interface BlockEvent extends BlockChange {
  /** Sequence number of the head move that caused the event. */
  readonly move: number
  readonly from: ServedPosition
  readonly to: ServedPosition
}

export interface EventResult {
  /** JSON text: the `result` of a notification. */
  readonly json: string
  /** For a log, its index in the block. */
  readonly logIndex?: number
}

/** Results of one block, for the consumers that receive all of them. Deliveries may share results. */
export interface Delivery {
  readonly ids: readonly string[]
  readonly results: readonly EventResult[]
}

/** Indexes the consumers of one kind by their criteria, and matches events against them. */
export interface Matcher<Criteria> {
  add(id: string, criteria: Criteria): void
  delete(id: string): void
  /** Passes the results of an event to `recipients`. Consumers may be added and deleted while it is paused. */
  match(event: BlockEvent, data: BlockData, recipients: Recipients): Work
}

export interface Recipients {
  /** Delivers results to those of these open consumers for which the event is due, and returns the cost. */
  deliver(ids: readonly string[], results: readonly EventResult[]): number
}

export class EventQueue<Wanted> {
  /** The part of a block that this queue's events need. */
  readonly part: BlockPart
  readonly #matcher: Matcher<Wanted>
  /** For each consumer, the last move before it was opened. The oldest consumer is first. */
  readonly #openedAt = new Map<string, number>()
  /** The last move before the newest consumer was opened. Events of later moves are due for all consumers. */
  #lastOpenedAt = 0
  #events: BlockEvent[] = []
  /** The remaining work for the first event, once it has begun. */
  #matching: Work | undefined
  #deliveries: Delivery[] = []

  constructor(matcher: Matcher<Wanted>, part: BlockPart) {
    this.#matcher = matcher
    this.part = part
  }

  open(id: string, criteria: Wanted, move: number): void {
    this.#openedAt.set(id, move)
    this.#lastOpenedAt = move
    this.#matcher.add(id, criteria)
  }

  close(id: string): void {
    if (this.#openedAt.delete(id)) this.#matcher.delete(id)
  }

  enqueue(event: BlockEvent): void {
    if (this.#openedAt.size > 0) this.#events.push(event)
  }

  size(): number {
    return this.#events.length
  }

  /** Returns the first event that some consumer is waiting for, and drops those before it. */
  next(): BlockEvent | undefined {
    if (this.#events.length === 0) return undefined

    const [oldest = Number.POSITIVE_INFINITY] = this.#openedAt.values()
    const at = this.#events.findIndex(({ move }) => oldest < move)
    if (at !== 0) this.#drop(at === -1 ? this.#events.length : at)
    return this.#events[0]
  }

  /** Returns true if the first event has begun, and so needs no more data. */
  isMatching(): boolean {
    return this.#matching !== undefined
  }

  /** Begins to match the first event against the header or receipts of its block. */
  begin(data: BlockData): void {
    const event = this.#events[0] as BlockEvent
    const isDue = (id: string): boolean => (this.#openedAt.get(id) as number) < event.move

    this.#matching = this.#matcher.match(event, data, {
      deliver: (all, results) => {
        const ids = this.#lastOpenedAt < event.move ? all : all.filter(isDue)
        if (ids.length > 0) this.#deliveries.push({ ids, results })
        return DELIVERY_UNITS + ELEMENT_UNITS * (all.length + results.length)
      },
    })
  }

  /** Continues to match the first event until it has used `unitsMax` of work, and removes the event if it is complete. */
  match(unitsMax: number): { readonly deliveries: readonly Delivery[]; readonly units: number } {
    let units = 0
    while (this.#matching !== undefined && units < unitsMax) {
      const step = this.#matching.next()
      if (step.done === true) this.#drop(1)
      else units += step.value
    }
    return { deliveries: this.#deliveries.splice(0), units }
  }

  /** Closes the consumers that wait for the first event. */
  closeDue(): readonly string[] {
    const [event] = this.#events
    const ids = event === undefined ? [] : [...this.#due(event.move)]
    for (const id of ids) this.close(id)
    return ids
  }

  closeAll(): readonly string[] {
    const ids = [...this.#openedAt.keys()]
    for (const id of ids) this.close(id)
    this.#drop(this.#events.length)
    return ids
  }

  /** Removes the first events. */
  #drop(count: number): void {
    this.#events.splice(0, count)
    this.#matching = undefined
  }

  /** Yields the consumers that were opened before a move, and so must receive its events. */
  *#due(move: number): Generator<string, undefined> {
    for (const [id, openedAt] of this.#openedAt) if (openedAt < move) yield id
  }
}
