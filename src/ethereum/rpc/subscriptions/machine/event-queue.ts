/**
 * The ordered queue of block events for one kind of subscription, such as `logs`, together with its
 * *consumers*, the open subscriptions of that kind. Each change of the served head is a numbered *move*. An
 * event is *due* for the consumers that were opened before its move.
 */
import type { BlockChange, ServedPosition } from './served-move.ts'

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

/** The results of one block for the consumers that receive all of them. Deliveries may share results. */
export interface Delivery {
  readonly ids: readonly string[]
  readonly results: readonly EventResult[]
}

/** Indexes the consumers of one kind by their criteria, and matches events against them. */
export interface Matcher<Criteria> {
  add(id: string, criteria: Criteria): void
  delete(id: string): void
  /**
   * Returns the results of an event with their recipients, among the consumers for which `isDue` is true.
   *
   * @param json the header or receipts of the event's block
   */
  match(event: BlockEvent, json: string, isDue: (id: string) => boolean): readonly Delivery[]
}

export class EventQueue<Wanted> {
  /** The part of a block that this queue's events need. */
  readonly part: BlockPart
  readonly #matcher: Matcher<Wanted>
  /** For each consumer, the last move before it was opened. */
  readonly #openedAt = new Map<string, number>()
  /** The last move before the newest consumer was opened. Events of later moves are due for all consumers. */
  #lastOpenedAt = 0
  #events: BlockEvent[] = []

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
    const at = this.#events.findIndex(({ move }) => this.#due(move).next().done !== true)
    this.#events.splice(0, at === -1 ? this.#events.length : at)
    return this.#events[0]
  }

  /** Removes the first event and returns its deliveries. */
  dequeue(json: string): readonly Delivery[] {
    const event = this.#events.shift()
    if (event === undefined) return []

    const isDue = (id: string): boolean =>
      this.#lastOpenedAt < event.move || (this.#openedAt.get(id) as number) < event.move
    return this.#matcher.match(event, json, isDue).filter(({ ids }) => ids.length > 0)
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
    this.#events = []
    return ids
  }

  /** Yields the consumers that were opened before a move, and so must receive its events. */
  *#due(move: number): Generator<string, undefined> {
    for (const [id, openedAt] of this.#openedAt) if (openedAt < move) yield id
  }
}
