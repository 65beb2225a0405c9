/**
 * Supervises the child processes of `drover dev` and `drover run`. Each child has an IPC channel and exits when it closes. A
 * child that crashes is restarted with exponential backoff. Each child leads its own process group, so Ctrl-C
 * reaches only the supervisor, which stops the children in order.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { createInterface } from 'node:readline'
import { type Fault, toFaultCode } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { Logger } from '#base/io/logger.ts'
import type { ChannelMailbox, ChannelMessage } from '#base/io/channel.ts'
import { addressSpaceFlags } from '#base/io/node/memory/address-space.ts'
import { createProcessMailbox } from '#base/io/node/process/mailbox.ts'
import { RestartPolicy } from '#base/lib/restart-policy.ts'
import { YOUNG_GENERATION_FLAG } from '#service/runtime/threads/young-generation.ts'

const NODE_FLAGS = ['--disable-warning=ExperimentalWarning', YOUNG_GENERATION_FLAG]
const RESTART = { minMs: 200, maxMs: 5_000, stableMs: 10_000 }
/** The delay for a child that waits for an operator. It still restarts, so that it picks up the fix. */
const STUCK_BACKOFF_MS = 30_000
/** A child is stuck after this many failures in a row, or after one with the exit code for invalid options. */
const STUCK_FAILURES = 8
const INVALID_OPTIONS = 2
/** The same error this many times in a row is reported as one that needs an operator. */
const REPEATS_MAX = 3
/** Time for the last output of a child that has exited. */
const LAST_OUTPUT_MS = 200
/** Time for a child to stop by itself before SIGKILL. */
const STOP_MS = 8_000
/** The same for a child that is not ready yet. It has little to finish, and may be busy loading its threads. */
const STOP_STARTING_MS = 1_500

export interface Child {
  readonly name: string
  pid(): number | undefined
  /** False while the child waits for its restart. */
  isRunning(): boolean
  /** Resolves with the child's first "ready" message. */
  readonly ready: Promise<unknown>
  /** Reaches the current process, across restarts. A message is dropped if no process is running. */
  readonly mailbox: ChannelMailbox
  /** Sends SIGKILL, and resolves when the child has exited. It stays down until `revive`. */
  kill(): Promise<void>
  /** Starts the child again after `kill` has resolved. */
  revive(): void
  /**
   * Stops the child, and resolves when it has exited. May be called repeatedly.
   *
   * @param ask requests the shutdown, in place of closing the IPC channel
   */
  stop(ask?: (child: ChildProcess) => void): Promise<void>
}

/**
 * Starts a Node.js child process with the arguments `argv`, and restarts it after an unexpected exit if
 * `options.restart` allows.
 */
export function superviseChild(
  name: string,
  argv: readonly string[],
  options: {
    readonly log: Logger
    /** Returns what to add to the child's environment, at each start. Undefined removes a variable. */
    readonly variables?: () => Readonly<Record<string, string | undefined>>
    /** Overrides the time that a ready child has to stop. */
    readonly stopMs?: number
    /** Receives each line that the child prints. Without it, the child shares this process's output. */
    readonly onLine?: (line: string, stream: 'stdout' | 'stderr') => void
    /** Decides whether to restart a child that exited unexpectedly. Without `onExit`, it always is. */
    readonly restart?: (code: FaultCode | undefined) => boolean
    /**
     * Called when the child exited unexpectedly and is not restarted. Returns the Fault with which `ready`
     * rejects.
     *
     * @param code of the Fault with which the child's service failed
     */
    readonly onExit?: (reason: string, code: FaultCode | undefined) => Fault
  },
): Child {
  const ready = Promise.withResolvers<unknown>()
  const restarts = new RestartPolicy(RESTART)
  let child: ChildProcess | undefined
  let messageHandler: (message: ChannelMessage) => void = () => {}
  let isReady = false
  let isKilled = false
  let stopping: Promise<void> | undefined
  let repeats = 0
  let previousError: string | undefined
  let timer: NodeJS.Timeout | undefined
  ready.promise.catch(() => {})

  const isRunning = (): boolean =>
    child?.pid !== undefined && child.exitCode === null && child.signalCode === null
  const start = (): void => {
    restarts.started(performance.now())
    isReady = false
    const output = options.onLine === undefined ? 'inherit' : 'pipe'
    let lastError: string | undefined
    let failedWith: FaultCode | undefined
    child = spawn(process.execPath, [...NODE_FLAGS, ...addressSpaceFlags(), ...argv], {
      stdio: ['ignore', output, output, 'ipc'],
      detached: true,
      env: { ...process.env, ...options.variables?.() },
    })
    for (const stream of ['stdout', 'stderr'] as const)
      if (child[stream])
        createInterface({ input: child[stream] }).on('line', (line) => {
          lastError = fatalErrorIn(line) ?? lastError
          options.onLine?.(line, stream)
        })
    child.on('message', (message) => {
      const { kind, code } = message as { kind?: unknown; code?: string }
      if (kind === 'failed') failedWith = code === undefined ? undefined : toFaultCode(code)
      if (kind === 'ready') {
        isReady = true
        ready.resolve(message)
      }
      if (kind === undefined) messageHandler(message as ChannelMessage)
    })
    const started = child
    let hasEnded = false
    const onEnd = (reason: string, isInvalid = false): void => {
      if (stopping !== undefined || hasEnded || isKilled || started !== child) return
      hasEnded = true
      if (options.onExit && !options.restart?.(failedWith))
        return ready.reject(options.onExit(reason, failedWith))
      const { failures, pauseMs: backoffMs } = restarts.failed(performance.now())
      const isStuck = failures >= STUCK_FAILURES || isInvalid
      const pauseMs = isStuck ? STUCK_BACKOFF_MS : backoffMs
      const fields = { process: name, reason, error: lastError, pauseMs }
      repeats = failures > 1 && lastError !== undefined && lastError === previousError ? repeats + 1 : 1
      previousError = lastError
      if (isStuck || repeats >= REPEATS_MAX)
        options.log.error('child process keeps failing, and restarting does not help: fix its error', fields)
      else options.log.warn('child process exited; restarting', fields)
      timer = setTimeout(start, pauseMs)
    }
    started.on('error', (error) => started.pid === undefined && onEnd(error.message))
    started.on('exit', (code, signal) => {
      const end = (): void => onEnd(signal ?? `exit code ${code}`, code === INVALID_OPTIONS)
      if (options.onLine === undefined && !started.connected) return end()
      // Its last lines or messages may still be in a pipe, which a process that it started can keep open.
      started.once('close', end)
      setTimeout(end, LAST_OUTPUT_MS).unref()
    })
  }
  const stop: Child['stop'] = async (ask) => {
    clearTimeout(timer)
    const running = child
    if (running === undefined || !isRunning()) return
    const exited = new Promise((resolve) => running.once('exit', resolve))
    const isGraceful = isReady || ask !== undefined
    if (ask !== undefined) ask(running)
    // A child that is still loading its code would not notice the closed channel, but the signal kills it
    // immediately.
    else if (isReady && running.connected) running.disconnect()
    else running.kill('SIGTERM')
    const force = setTimeout(
      () => {
        if (isGraceful)
          options.log.warn('child process did not stop in time and was killed', { process: name })
        running.kill('SIGKILL')
      },
      isGraceful ? (options.stopMs ?? STOP_MS) : STOP_STARTING_MS,
    )
    await exited
    clearTimeout(force)
  }
  start()

  return {
    name,
    ready: ready.promise,
    pid: () => child?.pid,
    isRunning,
    mailbox: {
      post: (message) => child && createProcessMailbox(child).post(message),
      onMessage: (handler) => void (messageHandler = handler),
    },
    async kill() {
      isKilled = true
      clearTimeout(timer)
      if (isRunning()) await new Promise((resolve) => child?.once('exit', resolve).kill('SIGKILL'))
    },
    revive() {
      if (isKilled && stopping === undefined) start()
      isKilled = false
    },
    stop: (ask) => (stopping ??= stop(ask)),
  }
}

/** Returns the message and code of a line that `reportFatal` may have written, in either of its forms. */
function fatalErrorIn(line: string): string | undefined {
  const [, message, code] =
    /^\{"time":"[^"]*","level":"error","message":"(.*?)",.*"code":"([^"]+)"/.exec(line) ?? []
  return code === undefined ? /^drover: (.*)/.exec(line)?.[1] : `${message} [${code}]`
}
