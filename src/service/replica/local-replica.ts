/**
 * Runs a replica in a gateway's process, and restarts it there when it fails. The gateway meanwhile serves through
 * other replicas or the node.
 *
 * The replica's main thread is a worker thread (`workers/replica-main.ts`), which starts the applier and the other threads as
 * its children. So nothing that it does can block the gateway's main thread, which holds the lease, and stopping it
 * ends them all. Only the RPC threads belong to both roles.
 */
import { MessageChannel } from 'node:worker_threads'
import { Channel, unlessClosed } from '#base/io/channel.ts'
import { createProcessMailbox } from '#base/io/node/process/mailbox.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import { RestartPolicy } from '#base/lib/restart-policy.ts'
import { createDamageAlarm, release, waitForDamage } from '#service/repair/damage-alarm.ts'
import { credentialVariables } from '#service/runtime/credentials/accepted-credentials.ts'
import { updateSupervisor } from '#service/runtime/lifecycle/service.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import type { JobReporterMethods } from '#service/runtime/telemetry/failing-jobs.ts'
import { openThread, type Thread } from '#service/runtime/threads/worker.ts'
import type { RpcThreads } from '#service/serving/rpc-threads.ts'
import { listenForDrain } from './drain-request.ts'
import { type ReplicaInvocation, type ReplicaUrls, STOP_MS } from './invocation.ts'
import type { HostMethods, ReplicaMainData, ReplicaMainMethods } from './workers/replica-main.ts'

const ENTRY = new URL('./workers/replica-main.ts', import.meta.url)
/** The first pause is long enough for `drover drain` to notice that the replica has stopped. */
const RESTART = { minMs: 500, maxMs: 30_000, stableMs: 60_000 }
/** Matches the faults that mean wrong options if they occur before the ports have opened for the first time. */
const WRONG_OPTIONS = /^(options|net|handshake)\//

interface LocalReplicaDeps extends Pick<Runtime, 'clock' | 'log' | 'scope'> {
  readonly threads: RpcThreads
  /** Called with the error when the replica has failed, and without one when it serves. */
  readonly onState: (error: unknown) => void
}

/** One run of the replica, from the start of its main thread to its exit. */
interface Run {
  readonly thread: Thread
  readonly channel: Channel<HostMethods, ReplicaMainMethods>
  isServing: boolean
  urls?: ReplicaUrls
}

export class LocalReplica {
  readonly #invocation: ReplicaInvocation
  readonly #deps: LocalReplicaDeps
  readonly #opened = Promise.withResolvers<ReplicaUrls | undefined>()
  #hasOpened = false
  #run: Run | undefined

  /** Resolves when the replica has opened its ports, or with undefined if its first attempt has failed. */
  readonly opened = this.#opened.promise

  /** Starts the replica. It stops with the scope, which fails only if the options are wrong. */
  constructor(invocation: ReplicaInvocation, deps: LocalReplicaDeps) {
    this.#invocation = invocation
    this.#deps = deps

    // The supervisor, `drover run`, sends the outcomes of this machine's scheduled snapshot jobs.
    if (process.connected)
      new Channel<JobReporterMethods>(createProcessMailbox(process)).serve({
        recordJob: (result) => this.#run?.channel.notify('recordJob', result),
      })

    deps.scope.spawn('run the replica', (signal) => this.#keepRunning(signal))
    deps.scope.defer(async () => {
      const thread = this.#run?.thread
      thread?.stop()
      await thread?.exited
    })
  }

  /** Stops accepting requests, and finishes the open ones. */
  async drain(): Promise<void> {
    if (this.#run?.isServing !== true) return
    await unlessClosed(this.#run.channel.request('drain', this.#invocation.values.drainNoticeMs))
  }

  async #keepRunning(signal: AbortSignal): Promise<void> {
    const { clock, log, onState } = this.#deps
    const restarts = new RestartPolicy(RESTART)

    while (!signal.aborted) {
      restarts.started(clock.nowMs())
      const error = await this.#runOnce((failure) => {
        const code = faultCode(failure)
        if (!this.#hasOpened && code !== undefined && WRONG_OPTIONS.test(code))
          throw new Fault(code, `the replica in this process: ${messageOf(failure)}`, {}, { cause: failure })
        this.#open(undefined)
        updateSupervisor({ replica: null })
        onState(failure)
      })

      if (signal.aborted) return
      const pauseMs = error === undefined ? RESTART.minMs : restarts.failed(clock.nowMs()).pauseMs
      if (error === undefined) log.info('replica stopped; restarting it', { pauseMs })
      else
        log.error('replica failed; restarting it', {
          error: messageOf(error),
          code: faultCode(error),
          pauseMs,
        })
      await clock.sleep(pauseMs, signal)
    }
  }

  /**
   * Runs the replica until it has stopped and released its store. Returns its error, or undefined if it was asked to stop.
   *
   * @param onFailure called at once, because stopping may take long
   */
  async #runOnce(onFailure: (error: unknown) => void): Promise<unknown> {
    const { clock, log, threads } = this.#deps
    const { port1, port2 } = new MessageChannel()
    const damageAlarm = createDamageAlarm()
    const thread = openThread({
      name: 'replica',
      entry: ENTRY,
      data: {
        invocation: this.#invocation,
        rpcThreads: threads.count,
        damageAlarm,
        host: port2,
      } satisfies ReplicaMainData,
      transfer: [port2],
      variables: credentialVariables(log),
    })

    const run: Run = { thread, channel: new Channel(createMailbox(port1)), isServing: false }
    this.#run = run
    using stack = new DisposableStack()
    this.#serve(run, stack)

    const damaged = waitForDamage(damageAlarm).then((reason) => new Fault('store/damaged', reason))
    const error: unknown = await Promise.race([damaged, thread.stopped.catch((failure: unknown) => failure)])
    run.isServing = false
    run.channel.close()
    if (error !== undefined) onFailure(error)

    // Release the threads that have found damage only once no caller can get a result from them.
    await threads.removeRole('replica')
    release(damageAlarm)
    thread.stop()

    const timer = clock.after(STOP_MS, () => thread.kill())
    await thread.exited
    timer.cancel()
    this.#run = undefined
    return error
  }

  /** Handles the calls of the replica's main thread, and the requests of `drover drain` until `stack` is disposed. */
  #serve(run: Run, stack: DisposableStack): void {
    const { log, threads, onState } = this.#deps
    const { thread, channel } = run
    const drainAndStop = async (): Promise<void> => {
      await this.drain()
      thread.stop()
    }

    channel.serve({
      opened: (urls) => {
        run.urls = urls
        this.#open(urls)
      },
      connect: () =>
        threads
          .forRole('replica')
          .connect((index, port) => channel.notify('addRpcThread', { index, port }, [port])),
      serving: () => {
        run.isServing = true
        updateSupervisor({ replica: run.urls })
        onState(undefined)
        try {
          stack.defer(listenForDrain(this.#invocation.values.dataPath, drainAndStop, log))
        } catch (error) {
          log.warn('drover drain cannot reach the replica', { error: messageOf(error) })
        }
      },
    })
  }

  #open(urls: ReplicaUrls | undefined): void {
    this.#hasOpened = true
    this.#opened.resolve(urls)
  }
}
