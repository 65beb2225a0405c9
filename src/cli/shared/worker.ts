/**
 * The parent side of a worker thread (see worker-entry.ts). A thread starts from an entry file with plain
 * data, receives commands, and can be stopped gracefully or killed.
 */
import { type MessagePort, type ResourceLimits, Worker } from 'node:worker_threads'
import { Fault } from '#lib/fault.ts'
import type { Scope } from '#lib/scope.ts'
import { ownRelease } from './release.ts'

export interface ThreadPlan {
  readonly name: string
  readonly entry: URL
  readonly data: object
  readonly transfer?: readonly MessagePort[]
  readonly resourceLimits?: ResourceLimits
}

export interface Thread {
  /** Resolves when the thread has started, and rejects with its error if it fails first. */
  readonly started: Promise<void>
  /** Resolves when the thread has stopped on request. Rejects with its Fault, or thread/failed, otherwise. */
  readonly ended: Promise<void>
  /** Resolves when the thread has exited, for any reason. */
  readonly gone: Promise<void>
  /** Resolves once the thread has emitted this event. */
  heard(kind: ThreadSays): Promise<void>
  order(order: ThreadOrder, transfer?: readonly MessagePort[]): void
  /** Requests a graceful stop. */
  stop(): void
  /** Terminates the thread immediately, which counts as a failure. */
  kill(): void
}

/** Events that a thread can emit, other than `started` and `failed`. */
export type ThreadSays = 'linkReleased'
export type ThreadNews =
  | { readonly kind: 'started' }
  | { readonly kind: 'failed'; readonly code?: string; readonly message: string }
  | { readonly kind: ThreadSays }
export type ThreadOrder =
  | { readonly kind: 'stop' }
  /**
   * To an RPC thread: stop accepting requests from gateways, and after `noticeMs` from anyone. The thread
   * exits once all open requests are served.
   */
  | { readonly kind: 'drain'; readonly noticeMs: number }
  /** To an RPC thread: its predecessor has released the link address. */
  | { readonly kind: 'openLink' }
  /** To the applier and the state sync thread: the port of a new RPC thread. */
  | { readonly kind: 'addRpcThread'; readonly port: MessagePort }

const FIRST_FILE = new URL('../main.ts', import.meta.url)
/** A thread loads whichever files are installed when it starts, and compares their release with this one. */
const RELEASE = ownRelease()

/** Starts a worker thread. The caller must watch it and stop it. */
export function openThread({ name, entry, data, transfer = [], resourceLimits }: ThreadPlan): Thread {
  const worker = new Worker(FIRST_FILE, {
    argv: [entry.href, RELEASE],
    workerData: data,
    transferList: transfer as never,
    name,
    ...(resourceLimits && { resourceLimits }),
  })
  const started = Promise.withResolvers<void>()
  const ended = Promise.withResolvers<void>()
  const gone = Promise.withResolvers<void>()
  const said = new Map<ThreadSays, PromiseWithResolvers<void>>()
  let stopping = false
  const saying = (kind: ThreadSays): PromiseWithResolvers<void> => {
    const known = said.get(kind) ?? Promise.withResolvers<void>()
    said.set(kind, known)
    return known
  }
  const fail = (error: unknown): void => {
    started.reject(error)
    ended.reject(error)
  }
  worker.on('message', (news: ThreadNews) => {
    if (news.kind === 'started') started.resolve()
    else if (news.kind === 'failed')
      fail(new Fault(news.code ?? 'thread/failed', news.message, { thread: name }))
    else saying(news.kind).resolve()
  })
  worker.on('error', (error) =>
    fail(
      new Fault(
        'thread/failed',
        `thread ${name} failed: ${String(error)}`,
        { thread: name },
        { cause: error },
      ),
    ),
  )
  worker.on('exit', (code) => {
    gone.resolve()
    if (stopping) ended.resolve()
    else
      fail(new Fault('thread/failed', `thread ${name} exited unexpectedly (code ${code})`, { thread: name }))
  })
  // Nobody has to await these promises, so suppress unhandled rejections.
  for (const one of [started, ended]) one.promise.catch(() => {})
  const order: Thread['order'] = (what, ports = []) => {
    if (what.kind === 'stop' || what.kind === 'drain') stopping = true
    worker.postMessage(what, ports as never)
  }
  return {
    started: started.promise,
    ended: ended.promise,
    gone: gone.promise,
    heard: (kind) => saying(kind).promise,
    order,
    stop: () => order({ kind: 'stop' }),
    kill: () => void worker.terminate(),
  }
}

/** Starts a thread that is tied to the scope: its failure fails the scope, and closing the scope stops it. */
export function holdThread(scope: Scope, plan: ThreadPlan): Thread {
  const thread = openThread(plan)
  scope.spawn(plan.name, () => thread.ended)
  scope.defer(async () => {
    thread.stop()
    await thread.ended.catch(() => {}) // the scope has the error already
  })
  return thread
}

/** Starts a thread like `spawnThread`, and waits until it is running. */
export async function startThread(scope: Scope, plan: ThreadPlan): Promise<Thread> {
  const thread = holdThread(scope, plan)
  await thread.started
  return thread
}
