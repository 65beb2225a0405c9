/**
 * Runs the RPC threads of a process, and replaces any that fails or hangs. A thread serves one or two *roles*: the
 * gateway, the replica, or both. Each role reaches each thread through a message port of its own (`role.ts`), so a
 * role can stop and start again while the threads run.
 */
import { availableParallelism } from 'node:os'
import { MessageChannel, type MessagePort } from 'node:worker_threads'
import { Channel, unlessClosed } from '#base/io/channel.ts'
import { memoryLimitBytes } from '#base/io/node/memory/memory.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { waitForTick } from '#base/io/ticks.ts'
import { Fault } from '#base/lib/fault.ts'
import { RestartPolicy } from '#base/lib/restart-policy.ts'
import { credentialVariables } from '#service/runtime/credentials/accepted-credentials.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { openThreadSlot, THREAD_RESTART } from '#service/runtime/threads/thread-slot.ts'
import { openThread, type Thread } from '#service/runtime/threads/worker.ts'
import { YOUNG_GENERATION_MB } from '#service/runtime/threads/young-generation.ts'
import { threadLimits } from './limits.ts'

const ENTRY = new URL('./workers/rpc.ts', import.meta.url)
const MIB = 1024 * 1024
/** The most threads by default. Each has a link to every thread of every replica. */
const DEFAULT_THREADS_MAX = 16
/** The memory limit that each thread needs by default. */
const THREAD_BYTES = 512 * MIB
/** The largest share of the process's memory for a thread's young generation. A larger one saves no CPU. */
const YOUNG_SHARE = 0.02
const PING_INTERVAL_MS = 2_000
/** How long a thread that is asked to stop has to close its roles before it is terminated. */
const STOP_MS = 3_000

export type Role = 'gateway' | 'replica'

/** The RPC threads, as one role sees them. */
export interface RoleThreads {
  readonly count: number
  /** Calls `onThread` with a port to each thread, and again whenever a thread is replaced. Call it once. */
  connect(onThread: (index: number, port: MessagePort) => void): void
}

export interface RpcThreadData {
  /** The roles whose code the thread loads. */
  readonly roles: readonly Role[]
  readonly control: MessagePort
}

/** What an RPC thread serves to the main thread. */
export interface ControlMethods {
  ping(): void
  /** Starts a role, which runs until its port closes. */
  addRole(added: { readonly role: Role; readonly port: MessagePort }): void
  /** Stops a role, and resolves when it has released everything. */
  removeRole(role: Role): Promise<void>
}

type Control = Channel<Record<never, never>, ControlMethods>
type RpcThreadsDeps = Pick<Runtime, 'clock' | 'log' | 'scope'>

interface RpcThreadsOptions {
  readonly roles: readonly Role[]
  /** The configured number of threads, or 0 for the default. */
  readonly rpcThreads: number
  readonly memoryMaxBytes: number | undefined
}

export class RpcThreads {
  readonly count: number
  readonly #options: RpcThreadsOptions
  readonly #deps: RpcThreadsDeps
  /** The threads that have loaded their code and not exited, by index. */
  readonly #running = new Map<number, Control>()
  readonly #roles = new Map<Role, Parameters<RoleThreads['connect']>[0]>()

  /** Starts the threads. They stop with the scope, which fails if one of them cannot be started. */
  constructor(options: RpcThreadsOptions, deps: RpcThreadsDeps) {
    const { clock, log, scope } = deps
    this.count = options.rpcThreads || defaultThreadCount(options.memoryMaxBytes)
    this.#options = options
    this.#deps = deps

    const alive = new Set<Thread>()
    scope.defer(async () => {
      await Promise.all([...alive].map((thread) => this.#stop(thread)))
    })

    // Restart a thread however often it fails. A role that may be the cause gives up by itself.
    const slotDeps = { clock, log, restarts: new RestartPolicy(THREAD_RESTART), restartsMax: Infinity }
    for (let index = 0; index < this.count; index++)
      scope.spawn('start an RPC thread', async () => {
        await openThreadSlot(`rpc ${index}`, () => this.#start(index, alive), slotDeps, scope)
      })
  }

  forRole(role: Role): RoleThreads {
    return {
      count: this.count,
      connect: (onThread) => {
        this.#roles.set(role, onThread)
        for (const [index, control] of this.#running) this.#addRole(role, index, control)
      },
    }
  }

  /** Stops a role in all threads, and resolves when none of them holds anything of it. */
  async removeRole(role: Role): Promise<void> {
    this.#roles.delete(role)
    const controls = [...this.#running.values()]
    await Promise.all(controls.map((control) => unlessClosed(control.request('removeRole', role))))
  }

  async #start(index: number, alive: Set<Thread>): Promise<Thread> {
    const { log, scope } = this.#deps
    const { roles, memoryMaxBytes } = this.#options
    // Start no thread once the scope is closing, because nothing would stop it.
    scope.signal.throwIfAborted()

    const { port1, port2 } = new MessageChannel()
    const control: Control = new Channel(createMailbox(port1))
    const youngMb = Math.ceil((YOUNG_SHARE * memoryLimitBytes(memoryMaxBytes)) / MIB)
    const thread = openThread({
      name: `rpc ${index}`,
      entry: ENTRY,
      data: { roles, control: port2 } satisfies RpcThreadData,
      transfer: [port2],
      variables: credentialVariables(log),
      resourceLimits: { maxYoungGenerationSizeMb: Math.min(YOUNG_GENERATION_MB, youngMb) },
    })

    alive.add(thread)
    void thread.exited.then(() => alive.delete(thread))

    // Replace a thread that hangs without waiting for its exit. Native code or a stalled disk may delay that for ever.
    const hung = Promise.withResolvers<void>()
    const exited = Promise.race([thread.exited, hung.promise]).then(() => {
      this.#running.delete(index)
      control.close()
    })
    await thread.started

    this.#running.set(index, control)
    for (const role of this.#roles.keys()) this.#addRole(role, index, control)
    scope.spawn('watch an RPC thread', async (signal) => {
      if (!(await this.#waitForHang(index, control, signal))) return
      thread.kill()
      hung.resolve()
    })

    const timedOut = hung.promise.then(() => {
      throw new Fault('thread/failed', `thread rpc ${index} is unresponsive`)
    })
    return { ...thread, exited, stopped: Promise.race([thread.stopped, timedOut]) }
  }

  #addRole(role: Role, index: number, control: Control): void {
    const { port1, port2 } = new MessageChannel()
    control.notify('addRole', { role, port: port2 }, [port2])
    this.#roles.get(role)?.(index, port1)
  }

  /**
   * Resolves with true if the thread stops responding, or with false once it has exited. Its silence is counted in ticks
   * instead of elapsed time, so that a pause of the whole process is not blamed on it.
   */
  async #waitForHang(index: number, control: Control, signal: AbortSignal): Promise<boolean> {
    let silentMs = 0

    while (this.#running.get(index) === control) {
      if (control.openCalls > 0) {
        silentMs += PING_INTERVAL_MS
      } else {
        silentMs = 0
        void unlessClosed(control.request('ping', undefined))
      }

      if (silentMs >= threadLimits.threadTimeoutMs.value) return true
      await waitForTick(this.#deps.clock, PING_INTERVAL_MS, signal)
    }
    return false
  }

  async #stop(thread: Thread): Promise<void> {
    thread.stop()
    const timer = this.#deps.clock.after(STOP_MS, () => thread.kill())
    await thread.exited
    timer.cancel()
  }
}

/** Returns one thread for each core but one, as far as they fit into memory. Both are what the cgroup allows. */
export function defaultThreadCount(
  memoryMaxBytes: number | undefined,
  cores = availableParallelism(),
): number {
  const fitting = Math.floor(memoryLimitBytes(memoryMaxBytes) / THREAD_BYTES)
  return Math.max(1, Math.min(DEFAULT_THREADS_MAX, cores - 1, fitting))
}
