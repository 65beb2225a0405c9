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
/** The pause before the restart of a stuck child, which needs an operator. It still restarts, to pick up the fix. */
const STUCK_BACKOFF_MS = 30_000
/** A child is stuck after this many failures in a row, or after one with the exit code for invalid options. */
const STUCK_FAILURES = 8
const INVALID_OPTIONS_EXIT_CODE = 2
/** The same error this many times in a row is reported as one that needs an operator. */
const REPEATS_MAX = 3
/** How long to wait for the last output of a child that has exited. */
const LAST_OUTPUT_MS = 200
/** Time for a child to stop by itself before SIGKILL. */
const STOP_MS = 8_000
/**
 * Replaces `STOP_MS` for a child that is not ready yet. It has little to finish, and may be busy loading its
 * threads.
 */
const STOP_STARTING_MS = 1_500

/** `failing` lasts from a crash until the child is ready again. `ready` is the message that the child has sent. */
type ChildState = { readonly kind: 'starting' | 'failing' } | { readonly kind: 'ready' }

/** A supervised child process, across its restarts. */
export interface Child {
  readonly name: string
  pid(): number | undefined
  /** False while the child waits for its restart. */
  isRunning(): boolean
  state(): ChildState
  /** Resolves with the child's first "ready" message. */
  readonly ready: Promise<unknown>
  /**
   * Sends messages to the current process and receives its messages, across restarts. A message is dropped if
   * no process is running.
   */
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

interface ChildOptions {
  readonly log: Logger
  /** Returns what to add to the child's environment, at each start. Undefined removes a variable. */
  readonly variables?: () => Readonly<Record<string, string | undefined>>
  /** Overrides the time that a ready child has to stop. */
  readonly stopMs?: number
  /** Receives each line that the child prints. Without it, the child shares this process's output. */
  readonly onLine?: (line: string, stream: 'stdout' | 'stderr') => void
  /** Decides whether to restart a child that exited unexpectedly. Without `onExit`, the child is always restarted. */
  readonly restart?: (code: FaultCode | undefined) => boolean
  /**
   * Called when the child exited unexpectedly and is not restarted. Returns the Fault with which `ready`
   * rejects.
   *
   * @param code the code of the Fault with which the child's service failed
   */
  readonly onExit?: (reason: string, code: FaultCode | undefined) => Fault
}

/** One run of a child, from its spawn to its exit. */
interface Run {
  readonly process: ChildProcess
  isReady: boolean
  hasEnded: boolean
  /** The last fatal error that the process has printed. */
  lastError: string | undefined
  /** The code of the Fault that the process has reported over its IPC channel. */
  failedWith: FaultCode | undefined
}

/**
 * Starts a Node.js child process with the arguments `argv`, and restarts it after an unexpected exit if
 * `options.restart` allows.
 */
export function superviseChild(name: string, argv: readonly string[], options: ChildOptions): Child {
  const child = new SupervisedChild(name, argv, options)
  return {
    name,
    ready: child.ready,
    mailbox: child.mailbox,
    pid: () => child.pid(),
    isRunning: () => child.isRunning(),
    state: () => child.state,
    kill: () => child.kill(),
    revive: () => child.revive(),
    stop: (ask) => child.stop(ask),
  }
}

/** Implements `Child`, which documents the public methods. */
class SupervisedChild {
  readonly #name: string
  readonly #argv: readonly string[]
  readonly #options: ChildOptions
  readonly #ready = Promise.withResolvers<unknown>()
  #messageHandler: (message: ChannelMessage) => void = () => {}

  /** The current run, or the last one while the child is down. */
  #run: Run
  #isKilled = false
  #stopping: Promise<void> | undefined

  readonly #restarts = new RestartPolicy(RESTART)
  #restartTimer: NodeJS.Timeout | undefined
  /** The error of the previous run, and the number of runs in a row that have ended with it. */
  #previousError: string | undefined
  #repeats = 0

  state: ChildState = { kind: 'starting' }
  readonly ready = this.#ready.promise
  readonly mailbox: ChannelMailbox = {
    post: (message) => createProcessMailbox(this.#run.process).post(message),
    onMessage: (handler) => {
      this.#messageHandler = handler
    },
  }

  constructor(name: string, argv: readonly string[], options: ChildOptions) {
    this.#name = name
    this.#argv = argv
    this.#options = options
    this.ready.catch(() => {}) // the owner need not await it
    this.#run = this.#spawn()
  }

  pid(): number | undefined {
    return this.#run.process.pid
  }

  isRunning(): boolean {
    const { pid, exitCode, signalCode } = this.#run.process
    return pid !== undefined && exitCode === null && signalCode === null
  }

  async kill(): Promise<void> {
    this.#isKilled = true
    clearTimeout(this.#restartTimer)
    if (this.isRunning())
      await new Promise((resolve) => this.#run.process.once('exit', resolve).kill('SIGKILL'))
  }

  revive(): void {
    if (this.#isKilled && this.#stopping === undefined) this.#run = this.#spawn()
    this.#isKilled = false
  }

  stop(ask?: (child: ChildProcess) => void): Promise<void> {
    this.#stopping ??= this.#stop(ask)
    return this.#stopping
  }

  #spawn(): Run {
    this.#restarts.started(performance.now())
    const output = this.#options.onLine === undefined ? 'inherit' : 'pipe'
    const child = spawn(process.execPath, [...NODE_FLAGS, ...addressSpaceFlags(), ...this.#argv], {
      stdio: ['ignore', output, output, 'ipc'],
      detached: true,
      env: { ...process.env, ...this.#options.variables?.() },
    })
    const run = {
      process: child,
      isReady: false,
      hasEnded: false,
      lastError: undefined,
      failedWith: undefined,
    }

    this.#watchOutput(run)
    child.on('message', (message) => this.#onMessage(run, message))
    this.#watchExit(run)
    return run
  }

  /** Passes the lines that the process prints to `onLine`, and remembers the last fatal error among them. */
  #watchOutput(run: Run): void {
    for (const stream of ['stdout', 'stderr'] as const) {
      const input = run.process[stream]
      if (!input) continue

      createInterface({ input }).on('line', (line) => {
        run.lastError = fatalErrorIn(line) ?? run.lastError
        this.#options.onLine?.(line, stream)
      })
    }
  }

  /**
   * Handles a message from the child. Those with a `kind` report that its service is ready or has failed, and
   * all others are for the mailbox.
   */
  #onMessage(run: Run, message: unknown): void {
    const { kind, code, fields } = message as { kind?: unknown; code?: string; fields?: object }
    if (kind === 'failed') {
      run.failedWith = code === undefined ? undefined : toFaultCode(code)
    } else if (kind === 'ready') {
      this.#run.isReady = true
      this.state = message as ChildState
      this.#ready.resolve(message)
    } else if (kind === 'update') {
      this.state = { ...this.state, ...fields }
    } else if (kind === undefined) {
      this.#messageHandler(message as ChannelMessage)
    }
  }

  /** Calls `#onEnd` once the process has exited or has failed to spawn. */
  #watchExit(run: Run): void {
    const { process: child } = run
    child.on('error', (error) => {
      if (child.pid === undefined) this.#onEnd(run, error.message, false)
    })

    child.on('exit', (code, signal) => {
      const end = (): void =>
        this.#onEnd(run, signal ?? `exit code ${code}`, code === INVALID_OPTIONS_EXIT_CODE)
      if (this.#options.onLine === undefined && !child.connected) return end()

      // Wait until the pipes close, because they may still hold the last lines or messages. Limit the wait, because a
      // process that the child has started can keep them open.
      child.once('close', end)
      setTimeout(end, LAST_OUTPUT_MS).unref()
    })
  }

  /** Schedules a restart after an unexpected exit, or rejects `ready` if the child must not be restarted. */
  #onEnd(run: Run, reason: string, hasInvalidOptions: boolean): void {
    const isExpected = this.#stopping !== undefined || this.#isKilled
    if (isExpected || run.hasEnded || run !== this.#run) return
    run.hasEnded = true
    this.state = { kind: 'failing' }

    const options = this.#options
    const { lastError, failedWith } = run
    if (options.onExit && !options.restart?.(failedWith))
      return this.#ready.reject(options.onExit(reason, failedWith))

    const { failures, pauseMs: backoffMs } = this.#restarts.failed(performance.now())
    const isStuck = failures >= STUCK_FAILURES || hasInvalidOptions
    const pauseMs = isStuck ? STUCK_BACKOFF_MS : backoffMs

    const isRepeat = failures > 1 && lastError !== undefined && lastError === this.#previousError
    this.#repeats = isRepeat ? this.#repeats + 1 : 1
    this.#previousError = lastError

    const fields = { process: this.#name, reason, error: lastError, pauseMs }
    if (isStuck || this.#repeats >= REPEATS_MAX)
      options.log.error('child process keeps failing, and restarting does not help: fix its error', fields)
    else options.log.warn('child process exited; restarting', fields)

    this.#restartTimer = setTimeout(() => {
      this.#run = this.#spawn()
    }, pauseMs)
  }

  async #stop(ask: ((child: ChildProcess) => void) | undefined): Promise<void> {
    clearTimeout(this.#restartTimer)
    if (!this.isRunning()) return

    const { process: child, isReady } = this.#run
    const exited = new Promise((resolve) => child.once('exit', resolve))
    const isGraceful = isReady || ask !== undefined

    // Send SIGTERM to a child that is not ready. While it loads its code, it would not notice the closed channel, but
    // the signal ends it immediately.
    if (ask !== undefined) ask(child)
    else if (isReady && child.connected) child.disconnect()
    else child.kill('SIGTERM')

    const { log, stopMs = STOP_MS } = this.#options
    const timeoutMs = isGraceful ? stopMs : STOP_STARTING_MS
    const timer = setTimeout(() => {
      if (isGraceful) log.warn('child process did not stop in time and was killed', { process: this.#name })
      child.kill('SIGKILL')
    }, timeoutMs)

    await exited
    clearTimeout(timer)
  }
}

/**
 * Extracts the message and code from the line that a child prints about its fatal error, as JSON or as text.
 * Returns undefined for any other line.
 */
function fatalErrorIn(line: string): string | undefined {
  const [, message, code] =
    /^\{"time":"[^"]*","level":"error","message":"(.*?)",.*"code":"([^"]+)"/.exec(line) ?? []
  return code === undefined ? /^drover: (.*)/.exec(line)?.[1] : `${message} [${code}]`
}
