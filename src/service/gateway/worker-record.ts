/** The main thread's record of a gateway's workers, one in each RPC thread, and of their latest reports. */
import type { Channel } from '#base/io/channel.ts'
import type { Clock } from '#base/io/clock.ts'
import type { WorkerSummary } from '#gateway/status/status.ts'
import { countOf, createConnectionCount } from '#service/serving/shared-ports.ts'
import type { MainMethods, WorkerMethods, WorkerReport } from './protocol.ts'

/** A worker that has not replied to a heartbeat for this long is unresponsive: nothing waits for its replies. */
const UNRESPONSIVE_MS = 1_000

/** One worker. When its thread is replaced, a new object with the same index replaces this one. */
export class Worker {
  readonly index: number
  readonly channel: Channel<MainMethods, WorkerMethods>
  readonly connections = createConnectionCount()

  hasStarted = false
  report: WorkerReport | undefined
  /** The time since the heartbeat to which it has not replied, counted in heartbeats. Undefined if there is none. */
  silentMs: number | undefined
  /** The functions that abandon the filter calls which await its reply. */
  readonly relayed = new Set<() => void>()

  constructor(index: number, channel: Worker['channel']) {
    this.index = index
    this.channel = channel
  }

  get isResponsive(): boolean {
    return this.hasStarted && (this.silentMs ?? 0) < UNRESPONSIVE_MS
  }

  /** Describes the worker for `/status`. */
  summary(): WorkerSummary {
    const { report } = this
    return {
      number: this.index + 1,
      pid: process.pid,
      state: this.#state(),
      connections: countOf(this),
      requests: report?.status.requests ?? 0,
      isCoordinator: report?.status.group?.isCoordinator === true,
    }
  }

  #state(): WorkerSummary['state'] {
    if (!this.hasStarted) return 'starting'
    if (!this.isResponsive) return 'unresponsive'
    return this.report?.isReady ? 'ready' : 'unready'
  }
}

/** Resolves when every responsive worker has replied, or after the timeout. */
export async function askAll(
  workers: Iterable<Worker>,
  { timeoutMs, clock }: { readonly timeoutMs: number; readonly clock: Clock },
  ask: (worker: Worker) => Promise<unknown>,
): Promise<void> {
  const timeout = Promise.withResolvers<void>()
  const timer = clock.after(timeoutMs, timeout.resolve)
  const responsive = [...workers].filter(({ isResponsive }) => isResponsive)
  await Promise.race([Promise.all(responsive.map(ask)), timeout.promise])
  timer.cancel()
}
