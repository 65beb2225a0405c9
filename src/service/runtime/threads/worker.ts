/**
 * The parent side of a worker thread (see worker-entry.ts). A thread starts from an entry file with plain
 * data, receives commands, and can be stopped gracefully or killed.
 */
import { type MessagePort, type ResourceLimits, Worker } from 'node:worker_threads'
import { Fault, toFaultCode } from '#base/lib/fault.ts'
import type { Scope } from '#base/lib/scope.ts'
import { ownRelease } from '#service/runtime/release.ts'
import { YOUNG_GENERATION_MB } from './young-generation.ts'

export interface ThreadSpec {
  readonly name: string
  readonly entry: URL
  readonly data: object
  readonly transfer?: readonly MessagePort[]
  /** What to add to the thread's copy of the environment. */
  readonly variables?: Readonly<Record<string, string>>
  readonly resourceLimits?: ResourceLimits
}

export interface Thread {
  /** Resolves when the thread has started, and rejects with its error if it fails first. */
  readonly started: Promise<void>
  /** Resolves when the thread has stopped on request. Rejects with its Fault, or thread/failed, otherwise. */
  readonly stopped: Promise<void>
  /** Resolves when the thread has exited, for any reason. */
  readonly exited: Promise<void>
  send(command: ThreadCommand, transfer?: readonly MessagePort[]): void
  /** Requests a graceful stop. */
  stop(): void
  /** Terminates the thread immediately, which counts as a failure. */
  kill(): void
}

/** A message from a thread to its parent. */
export type ThreadMessage =
  | { readonly kind: 'started' }
  | {
      readonly kind: 'failed'
      readonly code?: string
      readonly message: string
      readonly detail?: Fault['detail']
    }

/** A message from the parent to a thread. */
export type ThreadCommand =
  | { readonly kind: 'stop' }
  /** To the applier and the state sync thread: the port of a new RPC thread. */
  | { readonly kind: 'addRpcThread'; readonly port: MessagePort }

/** Every thread starts in the main file, which then imports the entry file that its first argument names. */
const MAIN_FILE = new URL('../../../cli/main.ts', import.meta.url)
/**
 * The release of this process. A new thread loads whichever files are installed by then, so it checks that
 * they are of this release.
 */
const RELEASE = ownRelease()

/** Starts a worker thread. The caller must watch it and stop it. */
export function openThread({
  name,
  entry,
  data,
  transfer = [],
  variables,
  resourceLimits,
}: ThreadSpec): Thread {
  const worker = new Worker(MAIN_FILE, {
    argv: [entry.href, RELEASE],
    workerData: data,
    transferList: transfer as never,
    name,
    env: { ...process.env, ...variables },
    resourceLimits: { maxYoungGenerationSizeMb: YOUNG_GENERATION_MB, ...resourceLimits },
  })

  const started = Promise.withResolvers<void>()
  const stopped = Promise.withResolvers<void>()
  const exited = Promise.withResolvers<void>()
  let stopping = false
  const fail = (error: unknown): void => {
    started.reject(error)
    stopped.reject(error)
  }

  worker.on('message', (message: ThreadMessage) => {
    if (message.kind === 'started') return started.resolve()
    const code = message.code === undefined ? 'thread/failed' : toFaultCode(message.code)
    fail(new Fault(code, message.message, { ...message.detail, thread: name }))
  })
  worker.on('error', (cause) => {
    fail(new Fault('thread/failed', `thread ${name} failed: ${String(cause)}`, { thread: name }, { cause }))
  })
  worker.on('exit', (code) => {
    exited.resolve()
    if (stopping) return stopped.resolve()
    fail(new Fault('thread/failed', `thread ${name} exited unexpectedly (code ${code})`, { thread: name }))
  })

  // The caller need not await these promises, so suppress unhandled rejections.
  for (const { promise } of [started, stopped]) promise.catch(() => {})

  const send: Thread['send'] = (command, ports = []) => {
    if (command.kind === 'stop') stopping = true
    worker.postMessage(command, ports as never)
  }

  return {
    started: started.promise,
    stopped: stopped.promise,
    exited: exited.promise,
    send,
    stop: () => send({ kind: 'stop' }),
    kill: () => void worker.terminate(),
  }
}

/** Starts a thread that is tied to the scope: its failure fails the scope, and closing the scope stops it. */
export function spawnThread(scope: Scope, spec: ThreadSpec): Thread {
  const thread = openThread(spec)
  scope.spawn(spec.name, () => thread.stopped)
  scope.defer(async () => {
    thread.stop()
    await thread.stopped.catch(() => {}) // the scope has the error already
  })
  return thread
}

/** Starts a thread like `spawnThread`, and waits until it is running. */
export async function startThread(scope: Scope, spec: ThreadSpec): Promise<Thread> {
  const thread = spawnThread(scope, spec)
  await thread.started
  return thread
}
