/**
 * Runs *tasks*, named functions that take much CPU time, on a pool of threads or on the calling thread. The code that
 * divides the work is the same for both, so it also runs where there are no threads.
 *
 * A task's input and result must survive a structured clone. A task does no I/O of its own, but calls the methods of
 * its *host*, which run on the caller's thread. It may be run again if its thread fails, so it must have no other
 * effect than on a cache.
 */
import type { Channel, Methods, NoMethods } from './channel.ts'

/** What a task gets from the code that runs it. */
export interface TaskContext<Host extends Methods<Host> = NoMethods>
  extends Pick<Channel<NoMethods, Host>, 'request'> {
  /** Aborted if the result is no longer needed. On another thread, only the host's calls show that. */
  readonly signal: AbortSignal
}

export type TaskTable<T> = { readonly [Name in keyof T]: (input: never, context: never) => unknown }

export interface TaskOptions {
  /** The thread to use, below `count()`, for a task that needs the cache which earlier ones have left there. */
  readonly lane?: number
  /** The methods that the task calls. */
  readonly host?: object
  readonly signal?: AbortSignal
}

export interface Workers<Tasks extends TaskTable<Tasks>> {
  /** Returns how many tasks can run at the same time. */
  count(): number
  /** Reports work that is too heavy for the calling thread. From then on, tasks run on threads if there are any. */
  useThreads(): void
  /** Runs a task. @throws the task's error, without its cause */
  run<Name extends keyof Tasks & string>(
    name: Name,
    input: Parameters<Tasks[Name]>[0],
    options?: TaskOptions,
  ): Promise<Awaited<ReturnType<Tasks[Name]>>>
}

/** Creates workers that run each task on the calling thread. */
export function inlineWorkers<Tasks extends TaskTable<Tasks>>(tasks: Tasks): Workers<Tasks> {
  return {
    count: () => 1,
    useThreads() {},
    async run(name, input, { host, signal = new AbortController().signal } = {}): Promise<never> {
      const request = async (method: string, argument: unknown) => callHost(host, method, argument)
      return tasks[name](input, { request, signal } as never) as never
    },
  }
}

/** Calls a method of a task's host. */
export function callHost(host: TaskOptions['host'], method: string, argument: unknown): unknown {
  return (host as Record<string, (argument: unknown) => unknown>)[method]?.(argument)
}

/**
 * Maps items in order, with at most `concurrency` calls of `map` open at a time. After a failure it starts no more.
 *
 * @throws the first error of `map`
 */
export async function mapConcurrently<Item, Result>(
  items: readonly Item[],
  concurrency: number,
  map: (item: Item) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = []
  let next = 0

  const takeTurns = async (): Promise<void> => {
    try {
      for (let i = next++; i < items.length; i = next++) results[i] = await map(items[i] as Item)
    } finally {
      next = items.length
    }
  }
  await Promise.all(Array.from({ length: concurrency }, takeTurns))
  return results
}
