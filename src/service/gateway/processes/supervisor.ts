/**
 * Starts a gateway's workers, and replaces any that exits or stops responding. Silence is counted in heartbeats, so that a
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
/** After this many missed heartbeats, others no longer wait for a worker. */
const UNRESPONSIVE_BEATS = 4
const DEAD_BEATS = processLimits.workerTimeoutMs.value / HEARTBEAT_MS
const START_BEATS = 120_000 / HEARTBEAT_MS
/** Callers wait for a replacement, so only failures to start lengthen the pause. */
const RESTART = { minMs: 50, maxMs: 5_000, stableMs: 0 }
/** Time for a worker to leave its group before it is killed. */
const STOP_MS = 3_000

/** One process. Its replacement is another object with the same index. */
export class Worker {
  readonly index: number
  readonly child: ChildProcess
  readonly channel: Channel<PrimaryMethods, WorkerMethods>
  readonly exited: Promise<string>
  phase: 'starting' | 'serving' | 'draining' = 'starting'
  report: WorkerReport | undefined
  /** Heartbeats since it last reported. */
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
      // Unlike `exit`, `close` comes after the worker's last messages.
      this.child.on('close', (code, signal) => resolve(signal ?? `exit code ${code}`))
      this.child.on('error', (error) => this.child.pid === undefined && resolve(messageOf(error)))
    })
  }

  get isResponsive(): boolean {
    return this.phase !== 'starting' && this.missedBeats < UNRESPONSIVE_BEATS
  }

  summary(): WorkerSummary {
    const { phase, report } = this
    const health = !this.isResponsive ? 'unresponsive' : report?.isReady ? 'ready' : 'unready'
    return {
      number: this.index + 1,
      pid: this.child.pid ?? 0,
      state: phase === 'serving' ? health : phase,
      connections: this.connections,
      requests: report?.status.requests ?? 0,
      isCoordinator: this.isResponsive && report?.status.group?.isCoordinator === true,
    }
  }
}

export interface WorkerEvents {
  spawned(worker: Worker): void
  /** Must request a report, and reset `missedBeats` when it arrives. */
  heartbeat(worker: Worker): void
  unresponsive(worker: Worker): void
  exited(worker: Worker): void
}

export class Supervisor {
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
   * Resolves once each worker has started. They stop with the runtime's scope, which fails if a worker cannot start at
   * first, or later when no other is left.
   */
  async start(count: number): Promise<void> {
    const { clock, scope } = this.#runtime
    const started = Array.from({ length: count }, () => Promise.withResolvers<void>())
    for (const [index, { resolve }] of started.entries())
      scope.spawn(`run worker ${index + 1}`, (signal) => this.#keepRunning(index, resolve, signal))
    scope.spawn('watch the workers', async (signal) => {
      for (; ; await clock.sleep(HEARTBEAT_MS, signal)) for (const worker of this.all()) this.#beat(worker)
    })
    scope.defer(async () => void (await Promise.all(this.all().map((worker) => this.#stop(worker)))))
    await Promise.all(started.map(({ promise }) => promise))
    this.#hasStarted = true
  }

  async #keepRunning(index: number, onStarted: () => void, signal: AbortSignal): Promise<void> {
    const { clock, log } = this.#runtime
    const restarts = new RestartPolicy(RESTART)
    while (!signal.aborted) {
      const worker = (this.#workers[index] = new Worker(index, credentialVariables(log)))
      worker.channel.serve({
        started: () => {
          Object.assign(worker, { phase: 'serving', missedBeats: 0 })
          restarts.started(clock.nowMs())
          this.#beat(worker)
          onStarted()
        },
        failed: ({ code, message }) => void (worker.fault = new Fault(toFaultCode(code), message)),
      })
      this.#events.spawned(worker)
      const reason = await worker.exited
      this.#workers[index] = undefined
      worker.channel.close()
      this.#events.exited(worker)
      if (signal.aborted) return
      const { phase, fault, child } = worker
      const isLast = this.all().every((other) => other.phase === 'starting')
      if (phase === 'starting' && (!this.#hasStarted || (fault !== undefined && isLast)))
        throw fault ?? new Fault('process/exited', `worker ${index + 1} exited while starting (${reason})`)
      const fields = { worker: index + 1, pid: child.pid, reason, code: fault?.code, error: fault?.message }
      log[phase === 'draining' ? 'info' : fault ? 'error' : 'warn']('worker exited; starting another', fields)
      await clock.sleep(restarts.failed(clock.nowMs()).pauseMs, signal)
    }
  }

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
    if (missed === 0) this.#events.heartbeat(worker)
    if (worker.missedBeats === UNRESPONSIVE_BEATS) this.#events.unresponsive(worker)
  }

  async #stop(worker: Worker): Promise<void> {
    worker.channel.notify('stop', undefined)
    const timer = this.#runtime.clock.after(worker.isResponsive ? STOP_MS : 0, () =>
      worker.child.kill('SIGKILL'),
    )
    await worker.exited
    timer.cancel()
  }
}
