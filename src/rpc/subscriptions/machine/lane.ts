/** The events of one kind and their consumers, in order. */
import type { BlockChange, ServedPlace } from './served-move.ts'

/** `header`: a result of `newHeads`. `receipts`: the result of eth_getBlockReceipts. */
export type Part = 'header' | 'receipts'

export interface BlockEvent extends BlockChange {
  /** Number of the move that it belongs to. */
  readonly move: number
  readonly from: ServedPlace
  readonly to: ServedPlace
}

/** One result for all consumers that want it. */
export interface Told {
  readonly ids: readonly string[]
  /** JSON text: the `result` of a notification, or one element of a filter's changes. */
  readonly result: string
  /** Of a log in its block. */
  readonly logIndex?: number
}

/** The consumers of a lane by what they want. */
export interface Audience<Wanted> {
  add(id: string, wanted: Wanted): void
  delete(id: string): void
  /** @param json the lane's part of the block */
  tell(event: BlockEvent, json: string, isDue: (id: string) => boolean): readonly Told[]
}

export class Lane<Wanted> {
  /** The part of a block that its events need. */
  readonly part: Part
  readonly #audience: Audience<Wanted>
  /** Of each consumer, the last move before it was opened. */
  readonly #openedAt = new Map<string, number>()
  /** The same of the newest consumer. All are due for the events of later moves. */
  #lastOpenedAt = 0
  #events: BlockEvent[] = []

  constructor(audience: Audience<Wanted>, part: Part) {
    this.#audience = audience
    this.part = part
  }

  open(id: string, wanted: Wanted, move: number): void {
    this.#openedAt.set(id, move)
    this.#lastOpenedAt = move
    this.#audience.add(id, wanted)
  }

  close(id: string): void {
    if (this.#openedAt.delete(id)) this.#audience.delete(id)
  }

  queue(event: BlockEvent): void {
    if (this.#openedAt.size > 0) this.#events.push(event)
  }

  waiting(): number {
    return this.#events.length
  }

  /** The first event that a consumer waits for. Those before it are dropped. */
  next(): BlockEvent | undefined {
    const at = this.#events.findIndex(({ move }) => this.#due(move).next().done !== true)
    this.#events.splice(0, at === -1 ? this.#events.length : at)
    return this.#events[0]
  }

  /** Tells the first event. */
  tell(json: string): readonly Told[] {
    const event = this.#events.shift()
    if (event === undefined) return []
    const isDue = (id: string): boolean =>
      this.#lastOpenedAt < event.move || (this.#openedAt.get(id) as number) < event.move
    return this.#audience.tell(event, json, isDue).filter(({ ids }) => ids.length > 0)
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

  *#due(move: number): Generator<string, undefined> {
    for (const [id, openedAt] of this.#openedAt) if (openedAt < move) yield id
  }
}
