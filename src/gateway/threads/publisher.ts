/**
 * Publishes the state of a gateway's main thread in shared memory, and wakes the workers that must act on it. A
 * renewed lease wakes only those that wait for one, so an idle worker sleeps from one head to the next.
 */
import type { HeadChooser } from '#gateway/head/chosen-head.ts'
import { SeqlockWriter } from './seqlock.ts'
import type { SharedState, WorkerPort } from './worker-messages.ts'

/** Room for a state whose status lists hundreds of voters. Pages that are never written take no memory. */
const STATE_BYTES_MAX = 256 * 1024
const CHANGED = { kind: 'changed' } as const

type Worker = Pick<WorkerPort, 'post'>

interface Source extends Pick<HeadChooser, 'requestLease'> {
  state(): SharedState
}

/** Writes the shared memory of one gateway. Only its main thread has one. */
export class Publisher {
  readonly memory: SharedArrayBuffer
  /** The workers to wake. */
  readonly workers = new Set<Worker>()

  readonly #source: Source
  readonly #writer: SeqlockWriter<SharedState>
  readonly #awaitingLease = new Set<Worker>()
  #state: SharedState

  constructor(source: Source) {
    this.#source = source
    this.#state = source.state()
    this.#writer = new SeqlockWriter(this.#state, STATE_BYTES_MAX)
    this.memory = this.#writer.memory
  }

  /** Publishes the current state. Every request that arrives from now on is bound by it, or by a later one. */
  publish(): void {
    const before = this.#state
    const state = this.#source.state()
    this.#state = state
    this.#writer.write(state)

    if (concernsAll(before, state)) this.#wake(this.workers)
    else if (untilMsOf(state) > untilMsOf(before)) this.#wake(this.#awaitingLease)
  }

  /**
   * Handles a worker's request for a lease (W3). It wakes that worker at once if the lease covers a request that
   * arrived at `arrivedMs`, and otherwise when the next lease has arrived.
   */
  requestLease(worker: Worker, arrivedMs: number): void {
    this.#source.requestLease?.(arrivedMs)
    this.publish()

    if (arrivedMs < untilMsOf(this.#state)) worker.post(CHANGED)
    else this.#awaitingLease.add(worker)
  }

  #wake(workers: Iterable<Worker>): void {
    for (const worker of workers) if (this.workers.has(worker)) worker.post(CHANGED)
    this.#awaitingLease.clear()
  }
}

/** Returns true for a change that matters even to a worker that has no requests. */
function concernsAll(before: SharedState, after: SharedState): boolean {
  return (
    after.head !== before.head ||
    after.identity !== before.identity ||
    after.conditions.join() !== before.conditions.join()
  )
}

function untilMsOf({ head, lease }: SharedState): number {
  if (head === undefined) return -Infinity
  return lease === undefined ? Infinity : (lease.untilMs ?? -Infinity)
}
