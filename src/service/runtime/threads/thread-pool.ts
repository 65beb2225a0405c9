/**
 * A pool of identical worker threads, whose methods are called through a `Channel`. A thread starts when it
 * is first used. If it fails, its open calls reject with its error, and the next use of its index starts
 * another.
 */
import { MessageChannel, MessagePort } from 'node:worker_threads'
import { Channel, type Methods, type NoMethods } from '#base/io/channel.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { openThread, type ThreadSpec } from './worker.ts'

export interface PoolSpec extends Pick<ThreadSpec, 'name' | 'entry' | 'resourceLimits'> {
  readonly size: number
  /** Returns the `workerData` of a new thread. The pool adds `port`, on which the thread serves its methods, and moves all ports there. */
  readonly data?: () => object
  readonly onFailure?: (index: number, error: unknown) => void
}

/** Up to `size` threads that serve the methods `Remote`, and may call the methods `Own`. The owner must stop them. */
export class ThreadPool<Remote extends Methods<Remote>, Own extends Methods<Own> = NoMethods> {
  readonly #spec: PoolSpec
  readonly #own: Own | undefined
  readonly #threads = new Map<number, { readonly channel: Channel<Own, Remote>; stop(): void }>()
  /**
   * Resolves when all threads that were removed from the pool have exited. Until then, they may hold a store
   * open.
   */
  #exited: Promise<unknown> = Promise.resolve()

  constructor(spec: PoolSpec, own?: Own) {
    this.#own = own
    this.#spec = spec
  }

  /** Returns the channel to the thread with this index, which is below `size`. */
  at(index: number): Channel<Own, Remote> {
    return this.#threads.get(index)?.channel ?? this.#start(index)
  }

  /** Returns the channel to the first thread with the fewest open calls, so the pool grows only while it is busy. */
  leastBusy(): Channel<Own, Remote> {
    const calls = Array.from(
      { length: this.#spec.size },
      (_, i) => this.#threads.get(i)?.channel.openCalls ?? 0,
    )
    return this.at(calls.indexOf(Math.min(...calls)))
  }

  /** Closes all channels at once, and resolves when their threads have exited. The pool can be used again. */
  async stop(): Promise<void> {
    for (const thread of this.#threads.values()) thread.stop()
    await this.#exited
  }

  #start(index: number): Channel<Own, Remote> {
    const { name, data, onFailure, ...spec } = this.#spec
    const { port1, port2: port } = new MessageChannel()
    const workerData = { ...data?.(), port }
    const thread = openThread({
      ...spec,
      name: `${name} ${index + 1}`,
      data: workerData,
      transfer: Object.values(workerData).filter((value) => value instanceof MessagePort),
    })

    const channel = new Channel<Own, Remote>(createMailbox(port1))
    if (this.#own !== undefined) channel.serve(this.#own)

    const stop = (reason?: unknown): void => {
      if (this.#threads.get(index)?.channel === channel) this.#threads.delete(index)
      channel.close(reason)
      port1.close()
      thread.stop()
      this.#exited = this.#exited.then(() => thread.exited)
    }

    thread.stopped.catch((error: unknown) => {
      onFailure?.(index, error)
      stop(error)
    })

    this.#threads.set(index, { channel, stop })
    return channel
  }
}
