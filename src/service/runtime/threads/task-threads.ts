/**
 * `Workers` on a pool of threads. Tasks run on the calling thread until heavy work is reported, so a process that has
 * none starts no thread.
 *
 * A task whose thread fails is run again on a new one. If threads keep failing, as when none can be started, tasks run on
 * the calling thread for a while. A task's result therefore never depends on a thread's survival.
 */
import { Channel, type ChannelMailbox } from '#base/io/channel.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { collectGarbage } from '#base/io/node/memory/memory.ts'
import { callHost, inlineWorkers, type TaskOptions, type TaskTable, type Workers } from '#base/io/workers.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { type PoolSpec, ThreadPool } from './thread-pool.ts'

/** How many threads one task is tried on. */
const ATTEMPTS_MAX = 2
/** How long no thread is used after a task has failed on each of them. */
const PAUSE_MS = 60_000
/** The threads stop after this time without a task, and heavy work must be reported again. */
const IDLE_MS = 300_000
/** A task with more input than this takes longer than a full collection of its thread. */
const LARGE_INPUT_BYTES = 2 ** 20

interface ThreadMethods {
  run(task: { readonly id: number; readonly name: string; readonly input: unknown }): unknown
}

interface HostMethods {
  /** Calls a method of the host of the task with this ID. */
  host(call: { readonly id: number; readonly method: string; readonly argument: unknown }): unknown
}

/** Runs tasks on up to `size` threads, whose entry file calls `serveTasks`. The owner must stop them. */
export class TaskThreads<Tasks extends TaskTable<Tasks>> implements Workers<Tasks> {
  readonly #pool: ThreadPool<ThreadMethods, HostMethods>
  readonly #inline: Workers<Tasks>
  readonly #clock: Pick<Clock, 'nowMs' | 'after'>

  /** The options of the tasks that are running on threads, by ID. */
  readonly #running = new Map<number, TaskOptions>()
  /** For each thread, its running tasks that have no host, and so keep it busy. */
  readonly #computing: number[]
  /** The errors with which threads have failed, to tell them from those of tasks. */
  readonly #failures = new WeakSet<object>()
  #lastId = 0
  #lastLane = 0

  /** The time from which tasks run on threads. */
  #threadsFromMs = Number.POSITIVE_INFINITY
  #idleTimer: Timer | undefined
  #isStopped = false

  /** @param deps.tasks the tasks for the calling thread */
  constructor(
    spec: Omit<PoolSpec, 'onFailure'>,
    {
      tasks,
      clock,
      log,
    }: { readonly tasks: Tasks; readonly clock: Pick<Clock, 'nowMs' | 'after'>; readonly log: Logger },
  ) {
    this.#inline = inlineWorkers(tasks)
    this.#clock = clock
    this.#computing = Array.from({ length: spec.size }, () => 0)

    const onFailure = (index: number, error: unknown): void => {
      this.#failures.add(error as object)
      log.warn('worker thread failed; repeating its work', {
        thread: `${spec.name} ${index + 1}`,
        reason: messageOf(error),
      })
    }
    this.#pool = new ThreadPool({ ...spec, onFailure }, { host: (call) => this.#callHost(call) })
  }

  count(): number {
    return this.#hasThreads() ? this.#computing.length : 1
  }

  useThreads(): void {
    if (this.#threadsFromMs === Number.POSITIVE_INFINITY) this.#threadsFromMs = Number.NEGATIVE_INFINITY
  }

  async run<Name extends keyof Tasks & string>(
    name: Name,
    input: Parameters<Tasks[Name]>[0],
    options: TaskOptions = {},
  ): Promise<Awaited<ReturnType<Tasks[Name]>>> {
    for (let attempt = 1; this.#hasThreads(); attempt++) {
      try {
        return (await this.#runOnThread(name, input, options)) as never
      } catch (error) {
        if (!this.#failures.has(error as object)) throw error
        if (attempt === ATTEMPTS_MAX) this.#threadsFromMs = this.#clock.nowMs() + PAUSE_MS
      }
    }
    return this.#inline.run(name, input, options)
  }

  /** Stops the threads for good. Their tasks reject with Fault scope/closed. */
  stop(): Promise<void> {
    this.#isStopped = true
    this.#idleTimer?.cancel()
    return this.#pool.stop()
  }

  #hasThreads(): boolean {
    return !this.#isStopped && this.#clock.nowMs() >= this.#threadsFromMs
  }

  async #runOnThread(name: string, input: unknown, options: TaskOptions): Promise<unknown> {
    const lane = options.lane ?? this.#chooseLane()
    const id = ++this.#lastId
    const weight = options.host === undefined ? 1 : 0

    this.#idleTimer?.cancel()
    this.#running.set(id, options)
    this.#computing[lane] = (this.#computing[lane] ?? 0) + weight
    try {
      return await this.#pool.at(lane).request('run', { id, name, input })
    } finally {
      this.#running.delete(id)
      this.#computing[lane] -= weight
      if (this.#running.size === 0 && !this.#isStopped)
        this.#idleTimer = this.#clock.after(IDLE_MS, () => this.#onIdle())
    }
  }

  #onIdle(): void {
    this.#threadsFromMs = Number.POSITIVE_INFINITY
    void this.#pool.stop()
  }

  /** Returns the least busy thread. Equally busy ones take turns, so that the longer tasks of a block spread out. */
  #chooseLane(): number {
    const least = Math.min(...this.#computing)
    const next = this.#computing.indexOf(least, this.#lastLane + 1)
    this.#lastLane = next === -1 ? this.#computing.indexOf(least) : next
    return this.#lastLane
  }

  #callHost({ id, method, argument }: Parameters<HostMethods['host']>[0]): unknown {
    const options = this.#running.get(id)
    if (options === undefined || options.signal?.aborted)
      throw new Fault('scope/closed', 'the task is no longer needed')
    return callHost(options.host, method, argument)
  }
}

/** Serves tasks in a thread of `TaskThreads`. */
export function serveTasks<Tasks extends TaskTable<Tasks>>(mailbox: ChannelMailbox, tasks: Tasks): void {
  const channel = new Channel<ThreadMethods, HostMethods>(mailbox)
  channel.serve({
    run({ id, name, input }) {
      // Collect after a large task. Its objects have reached the old generation, where each thread would pile up tens
      // of megabytes of them.
      if (bytesIn(input) > LARGE_INPUT_BYTES) setImmediate(collectGarbage)

      const request = (method: string, argument: unknown) => channel.request('host', { id, method, argument })
      return tasks[name as keyof Tasks](
        input as never,
        { request, signal: new AbortController().signal } as never,
      )
    },
  })
}

/** Returns the size of the byte arrays in the objects of an input. It skips lists, which may be long. */
function bytesIn(input: unknown): number {
  if (input instanceof Uint8Array) return input.length
  if (typeof input !== 'object' || input === null || Array.isArray(input) || ArrayBuffer.isView(input))
    return 0
  return Object.values(input).reduce((sum: number, inner) => sum + bytesIn(inner), 0)
}
