/**
 * The threads that prepare ranges of blocks for backfill. They start on demand and run at low priority. No range
 * has a deadline, so a starved thread only slows backfill down. A thread that fails is replaced for the next range.
 */
import { availableParallelism } from 'node:os'
import { MessageChannel, type MessagePort } from 'node:worker_threads'
import type {
  BackfillRequest,
  BackfillResponse,
  BackfillThreadData,
} from '#service/replica/workers/backfill.ts'
import { openThread, type Thread } from '#runtime/worker.ts'
import { faultCode, messageOf } from '#lib/fault.ts'
import type { Scope } from '#lib/scope.ts'
import type { RangeWorkers } from '#replica/sync/backfill/backfill.ts'
import type { PreparedRange, RangeJob } from '#replica/sync/backfill/prepare-range.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { Store } from '#store/store.ts'

/** The applier needs about a sixth of their time to store the rows, and must keep most of its own for new blocks. */
const THREADS_MAX = 4
/** With a second range, a thread has work while its first is being stored. */
const RANGES_PER_THREAD = 2
/** Holds the objects of the blocks in flight, which then need no full collection. */
const YOUNG_MB = 32

interface Worker {
  readonly thread: Thread
  readonly port: MessagePort
  readonly pending: Map<number, (prepared: PreparedRange) => void>
}

interface ThreadDeps {
  readonly store: Pick<Store, 'identity' | 'forks'>
  readonly sharedStatus: Pick<SharedStatus, 'forksRevision'>
}

export class BackfillThreads implements RangeWorkers {
  readonly rangesMax = RANGES_PER_THREAD * Math.min(THREADS_MAX, availableParallelism())
  readonly #options: BackfillThreadData['options']
  readonly #deps: ThreadDeps
  readonly #scope: Scope
  readonly #workers = new Set<Worker>()
  #lastId = 0

  /** @param scope stops the threads, which fails their ranges */
  constructor(options: BackfillThreadData['options'], deps: ThreadDeps, scope: Scope) {
    this.#options = options
    this.#deps = deps
    this.#scope = scope
    scope.signal.addEventListener('abort', () => this.release())
  }

  async prepare(job: RangeJob): Promise<PreparedRange> {
    if (this.#scope.signal.aborted) return { blocks: [] }
    const [idlest] = [...this.#workers].sort((a, b) => a.pending.size - b.pending.size)
    const isFull = this.#workers.size * RANGES_PER_THREAD >= this.rangesMax
    const { port, pending } = idlest && (idlest.pending.size === 0 || isFull) ? idlest : this.#start()
    const { store, sharedStatus } = this.#deps
    const id = ++this.#lastId
    const revision = sharedStatus.forksRevision()
    port.postMessage({ id, job, forks: store.forks(), revision } satisfies BackfillRequest)
    return new Promise((resolve) => pending.set(id, resolve))
  }

  release(): void {
    for (const worker of this.#workers) {
      worker.thread.stop()
      this.#remove(worker, { blocks: [] })
    }
  }

  #start(): Worker {
    const { port1: port, port2 } = new MessageChannel()
    const identity = this.#deps.store.identity()
    const thread = openThread({
      name: 'backfill',
      entry: new URL('./workers/backfill.ts', import.meta.url),
      data: { options: this.#options, identity, port: port2 } satisfies BackfillThreadData,
      transfer: [port2],
      resourceLimits: { maxYoungGenerationSizeMb: YOUNG_MB },
    })
    const worker: Worker = { thread, port, pending: new Map() }
    port.on('message', ({ id, ...prepared }: BackfillResponse) => {
      worker.pending.get(id)?.(prepared)
      worker.pending.delete(id)
    })
    thread.stopped.catch((error: unknown) => {
      const failure = { code: faultCode(error) ?? 'thread/failed', reason: messageOf(error) }
      this.#remove(worker, { blocks: [], failure })
    })
    this.#workers.add(worker)
    return worker
  }

  #remove(worker: Worker, outcome: PreparedRange): void {
    this.#workers.delete(worker)
    worker.port.close()
    for (const resolve of worker.pending.values()) resolve(outcome)
  }
}
