/**
 * Discrete-event scheduler that defines simulated time. Events are ordered solely by due time and sequence
 * number, and each turn runs one event.
 *
 * The driver runs each turn in its own macrotask, so all promises settle before the next turn. A chain of
 * awaits of any length therefore takes no simulated time, just as between two turns of a real event loop.
 */
import { assert } from '#base/lib/assert.ts'

export interface Scheduled {
  cancel(): void
}

/** The owner of an event. It may be dead or paused when the event is due. */
export interface Owner {
  /**
   * Returns whether to `run` a due event now, `drop` it, or `hold` it. The owner reschedules held events when
   * it resumes.
   */
  disposition(): 'run' | 'drop' | 'hold'
  hold(event: SchedulerEvent): void
}

export interface SchedulerEvent {
  readonly dueMs: number
  readonly sequence: number
  readonly owner: Owner | undefined
  readonly callback: () => void
  cancelled: boolean
}

/** Maximum number of pending events. Exceeding it means that some code schedules events without bound. */
const EVENTS_MAX = 100_000

export class Scheduler {
  readonly #heap: SchedulerEvent[] = []
  #nowMs = 0
  #sequence = 0
  #turns = 0

  nowMs(): number {
    return this.#nowMs
  }
  /**
   * Returns the number of events that have neither run nor been cancelled. Cancelled events stay in the heap
   * until due.
   */
  pendingCount(): number {
    return this.#heap.reduce((count, { cancelled }) => (cancelled ? count : count + 1), 0)
  }
  /** Returns the number of events that have run. */
  turns(): number {
    return this.#turns
  }

  after(delayMs: number, owner: Owner | undefined, callback: () => void): Scheduled {
    const dueMs = this.#nowMs + Math.max(0, delayMs)
    const event: SchedulerEvent = { dueMs, sequence: this.#sequence++, owner, callback, cancelled: false }
    this.#push(event)
    return {
      cancel() {
        event.cancelled = true
      },
    }
  }

  /** Reschedules a held event to run now, after all events that are already due. */
  reschedule(held: SchedulerEvent): void {
    if (held.cancelled) return
    this.after(0, held.owner, () => {
      if (!held.cancelled) held.callback() // it may be cancelled in the meantime
    })
  }

  /** Runs the next event. Returns false if none is due by `untilMs`. */
  turn(untilMs: number): boolean {
    for (;;) {
      const event = this.#heap[0]
      if (event === undefined || event.dueMs > untilMs) return false
      this.#pop()
      if (event.cancelled) continue
      const disposition = event.owner?.disposition() ?? 'run'
      if (disposition === 'drop') continue
      if (disposition === 'hold') {
        event.owner?.hold(event)
        continue
      }
      assert(event.dueMs >= this.#nowMs, 'simulated time must not go backwards')
      this.#nowMs = event.dueMs
      this.#turns++
      event.callback()
      return true
    }
  }

  #push(event: SchedulerEvent): void {
    const heap = this.#heap
    assert(heap.length < EVENTS_MAX, 'too many pending events in the simulation')
    let at = heap.length
    heap.push(event)
    while (at > 0) {
      const parent = (at - 1) >> 1
      if (!isBefore(event, heap[parent] as SchedulerEvent)) break
      heap[at] = heap[parent] as SchedulerEvent
      at = parent
    }
    heap[at] = event
  }

  #pop(): void {
    const heap = this.#heap
    const last = heap.pop() as SchedulerEvent
    if (heap.length === 0) return
    let at = 0
    for (;;) {
      let child = 2 * at + 1
      if (child >= heap.length) break
      if (
        child + 1 < heap.length &&
        isBefore(heap[child + 1] as SchedulerEvent, heap[child] as SchedulerEvent)
      )
        child++
      if (!isBefore(heap[child] as SchedulerEvent, last)) break
      heap[at] = heap[child] as SchedulerEvent
      at = child
    }
    heap[at] = last
  }
}

function isBefore(a: SchedulerEvent, b: SchedulerEvent): boolean {
  return a.dueMs < b.dueMs || (a.dueMs === b.dueMs && a.sequence < b.sequence)
}
