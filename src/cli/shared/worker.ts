/**
 * A worker thread of this process. It starts from an entry file with plain data, receives orders, and can be
 * stopped in order or killed.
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
  /** @throws the reason if the thread does not start */
  readonly started: Promise<void>
  /** Resolves when the thread has ended on request. @throws Fault of the thread, or thread/failed */
  readonly ended: Promise<void>
  /** Resolves when the thread is gone, whatever ended it. */
  readonly gone: Promise<void>
  /** Resolves when the thread sends this message. */
  heard(kind: ThreadSays): Promise<void>
  order(order: ThreadOrder, transfer?: readonly MessagePort[]): void
  /** Lets the thread stop in order. */
  stop(): void
  /** Ends the thread immediately. That counts as a failure. */
  kill(): void
}

/** Messages from threads, other than `started` and `failed`. */
export type ThreadSays = 'linkLeft'
export type ThreadNews =
  | { readonly kind: 'started' }
  | { readonly kind: 'failed'; readonly code?: string; readonly message: string }
  | { readonly kind: ThreadSays }
export type ThreadOrder =
  | { readonly kind: 'stop' }
  /**
   * To an answer thread: take no new requests from gateways, and after `noticeMs` none at all. The thread
   * ends when all requests are answered.
   */
  | { readonly kind: 'drain'; readonly noticeMs: number }
  /** To an answer thread: the link's address is free now. */
  | { readonly kind: 'openLink' }
  /** To the applier and the copier: the port of a new answer thread. */
  | { readonly kind: 'addRpcThread'; readonly port: MessagePort }

const FIRST_FILE = new URL('../main.ts', import.meta.url)
/** A thread loads the files that are installed at its start. It compares their release with this one. */
const RELEASE = ownRelease()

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
        `the thread ${name} failed: ${String(error)}`,
        { thread: name },
        { cause: error },
      ),
    ),
  )
  worker.on('exit', (code) => {
    gone.resolve()
    if (stopping) ended.resolve()
    else fail(new Fault('thread/failed', `the thread ${name} ended (code ${code})`, { thread: name }))
  })
  // A rejection without a waiter is not an error.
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

/** Starts a thread whose failure fails the scope. Closing the scope ends the thread. */
export function holdThread(scope: Scope, plan: ThreadPlan): Thread {
  const thread = openThread(plan)
  scope.spawn(plan.name, () => thread.ended)
  scope.defer(async () => {
    thread.stop()
    await thread.ended.catch(() => {}) // the scope has the error already
  })
  return thread
}

/** Resolves when the thread has started. */
export async function startThread(scope: Scope, plan: ThreadPlan): Promise<Thread> {
  const thread = holdThread(scope, plan)
  await thread.started
  return thread
}
