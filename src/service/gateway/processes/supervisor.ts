/**
 * Starts the worker processes of a gateway with `--processes`, and replaces any that exits or stops
 * responding. This code runs in the gateway's main process, the *primary*, which asks each worker for a
 * report at each *heartbeat*. A worker's silence is counted in heartbeats instead of elapsed time, so that a
 * pause of the primary is not blamed on the workers.
 */
import { type ChildProcess, fork } from 'node:child_process'
import type { Runtime } from '#service/runtime/runtime.ts'
import type { WorkerSummary } from '#gateway/status/status.ts'
import { compileCacheDir } from '#base/io/node/disk/private-temp-dir.ts'
import { Fault, messageOf, toFaultCode } from '#base/lib/fault.ts'
import { Channel } from '#base/io/channel.ts'
import { createProcessMailbox } from '#base/io/node/process/mailbox.ts'
import { RestartPolicy } from '#base/lib/restart-policy.ts'
import { processLimits } from './limits.ts'
import type { PrimaryMethods, WorkerMethods, WorkerReport } from './protocol.ts'
import { credentialVariables } from '#service/runtime/credentials/accepted-credentials.ts'

const ENTRY = new URL('../workers/gateway-worker.ts', import.meta.url)
const HEARTBEAT_MS = 250
/**
 * After this many missed heartbeats, a worker counts as unresponsive: it gets no connections, and nothing
 * waits for its replies.
 */
const UNRESPONSIVE_BEATS = 4
/** After this many missed heartbeats, a worker is killed. */
const DEAD_BEATS = processLimits.workerTimeoutMs.value / HEARTBEAT_MS
/** A worker that has not started after this many heartbeats is killed. */
const START_BEATS = 120_000 / HEARTBEAT_MS
/** The backoff of restarts. It resets as soon as a worker has started, because callers are waiting for the replacement. */
const RESTART = { minMs: 50, maxMs: 5_000, stableMs: 0 }
/** Time for a worker to leave its gateway group before it is killed. */
const STOP_MS = 3_000

/** One worker process. When it is restarted, a new object with the same index replaces this one. */
export class Worker {
  readonly index: number
  readonly child: ChildProcess
  readonly channel: Channel<PrimaryMethods, WorkerMethods>
  /** Resolves with the signal, exit code or error with which the process has ended. */
  readonly exited: Promise<string>

  phase: 'starting' | 'serving' | 'draining' = 'starting'
  report: WorkerReport | undefined
  /** The number of heartbeats since its last report. */
  missedBeats = 0
  /** The connections of its last report, plus those that it has received since. */
  connections = 0
  /** The failure that it has reported before exiting. */
  fault: Fault | undefined

  constructor(index: number, variables: Readonly<Record<string, string>>) {
    const cache = compileCacheDir()
    this.index = index
    this.child = fork(ENTRY, [], {
      stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
      serialization: 'advanced',
      env: { ...process.env, ...variables, ...(cache !== undefined && { NODE_COMPILE_CACHE: cache }) },
    })
    this.channel = new Channel(createProcessMailbox(this.child))

    this.exited = new Promise((resolve) => {
      // Wait for `close` instead of `exit`, because only `close` comes after the worker's last messages.
      this.child.on('close', (code, signal) => resolve(signal ?? `exit code ${code}`))
      this.child.on('error', (error) => {
        const hasFailedToSpawn = this.child.pid === undefined
        if (hasFailedToSpawn) resolve(messageOf(error))
      })
    })
  }

  get isResponsive(): boolean {
    return this.phase !== 'starting' && this.missedBeats < UNRESPONSIVE_BEATS
  }

  /** Describes the worker for `/status`. */
  summary(): WorkerSummary {
    const { report } = this
    return {
      number: this.index + 1,
      pid: this.child.pid ?? 0,
      state: this.#state(),
      connections: this.connections,
      requests: report?.status.requests ?? 0,
      isCoordinator: this.isResponsive && report?.status.group?.isCoordinator === true,
    }
  }

  #state(): WorkerSummary['state'] {
    if (this.phase !== 'serving') return this.phase
    if (!this.isResponsive) return 'unresponsive'
    return this.report?.isReady ? 'ready' : 'unready'
  }
}

/** The callbacks through which the supervisor informs the primary. */
export interface WorkerEvents {
  spawned(worker: Worker): void
  /** Called when a report is due. The callback must request one, and reset `missedBeats` when it arrives. */
  heartbeat(worker: Worker): void
  unresponsive(worker: Worker): void
  exited(worker: Worker): void
}

export class Supervisor {
  /** The workers by index. An entry is undefined while its worker waits for a restart. */
  readonly #workers: (Worker | undefined)[] = []
  readonly #events: WorkerEvents
  readonly #runtime: Runtime
  #hasStarted = false

  constructor(events: WorkerEvents, runtime: Runtime) {
    this.#events = events
    this.#runtime = runtime
  }

  at(index: number): Worker | undefined {
    return this.#workers[index]
  }

  all(): Worker[] {
    return this.#workers.filter((worker) => worker !== undefined)
  }

  /**
   * Starts `count` workers, and resolves once all have started. They stop with the runtime's scope.
   *
   * The scope fails if a worker exits during this first start. Later it fails only if a replacement reports a
   * Fault while starting, and no other worker is running.
   */
  async start(count: number): Promise<void> {
    const { clock, scope } = this.#runtime
    const started = Array.from({ length: count }, () => Promise.withResolvers<void>())
    for (const [index, { resolve }] of started.entries())
      scope.spawn(`run worker ${index + 1}`, (signal) => this.#keepRunning(index, resolve, signal))

    scope.spawn('watch the workers', async (signal) => {
      for (;;) {
        for (const worker of this.all()) this.#beat(worker)
        await clock.sleep(HEARTBEAT_MS, signal)
      }
    })
    scope.defer(async () => {
      await Promise.all(this.all().map((worker) => this.#stop(worker)))
    })

    await Promise.all(started.map(({ promise }) => promise))
    this.#hasStarted = true
  }

  /** Runs the worker with this index, and restarts it after each exit, until the signal is aborted. */
  async #keepRunning(index: number, onStarted: () => void, signal: AbortSignal): Promise<void> {
    const { clock, log } = this.#runtime
    const restarts = new RestartPolicy(RESTART)

    while (!signal.aborted) {
      const worker = new Worker(index, credentialVariables(log))
      this.#workers[index] = worker
      worker.channel.serve({
        started: () => {
          worker.phase = 'serving'
          worker.missedBeats = 0
          restarts.started(clock.nowMs())
          this.#beat(worker)
          onStarted()
        },
        failed: ({ code, message }) => {
          worker.fault = new Fault(toFaultCode(code), message)
        },
      })
      this.#events.spawned(worker)

      const reason = await worker.exited
      this.#workers[index] = undefined
      worker.channel.close()
      this.#events.exited(worker)
      if (signal.aborted) return

      if (this.#isFatalExit(worker))
        throw (
          worker.fault ?? new Fault('process/exited', `worker ${index + 1} exited while starting (${reason})`)
        )
      this.#logRestart(worker, reason)
      await clock.sleep(restarts.failed(clock.nowMs()).pauseMs, signal)
    }
  }

  /**
   * Returns true if this worker's exit must fail the gateway, which is possible only if the worker was still
   * starting. During the gateway's first start, every such exit is fatal. Later, it is fatal only if the
   * worker has reported a Fault and no other worker is running.
   */
  #isFatalExit({ phase, fault }: Worker): boolean {
    if (phase !== 'starting') return false
    if (!this.#hasStarted) return true
    return fault !== undefined && this.all().every((other) => other.phase === 'starting')
  }

  #logRestart({ index, child, phase, fault }: Worker, reason: string): void {
    const failureLevel = fault === undefined ? 'warn' : 'error'
    const level = phase === 'draining' ? 'info' : failureLevel
    const fields = { worker: index + 1, pid: child.pid, reason, code: fault?.code, error: fault?.message }
    this.#runtime.log[level]('worker exited; starting another', fields)
  }

  /** Counts a heartbeat as missed until the worker reports, and kills a worker that has missed too many. */
  #beat(worker: Worker): void {
    const isStarting = worker.phase === 'starting'
    const missed = worker.missedBeats++
    if (missed === (isStarting ? START_BEATS : DEAD_BEATS)) {
      this.#runtime.log.warn('killing an unresponsive worker', {
        worker: worker.index + 1,
        pid: worker.child.pid,
      })
      worker.child.kill('SIGKILL')
    }
    if (isStarting) return

    // Request a report only if the previous request has been answered.
    if (missed === 0) this.#events.heartbeat(worker)
    if (worker.missedBeats === UNRESPONSIVE_BEATS) this.#events.unresponsive(worker)
  }

  /** Asks a worker to stop, and kills it after `STOP_MS`, or at once if it is unresponsive. */
  async #stop(worker: Worker): Promise<void> {
    worker.channel.notify('stop', undefined)
    const graceMs = worker.isResponsive ? STOP_MS : 0
    const timer = this.#runtime.clock.after(graceMs, () => worker.child.kill('SIGKILL'))
    await worker.exited
    timer.cancel()
  }
}
