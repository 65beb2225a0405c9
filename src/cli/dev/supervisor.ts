/**
 * Supervises the child processes of `drover dev`. Each child has an IPC channel and exits when it closes. A
 * child that crashes is restarted with exponential backoff. Each child leads its own process group, so Ctrl-C
 * reaches only the supervisor, which stops the children in order.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import type { Fault } from '#lib/fault.ts'
import type { Logger } from '#io/logger.ts'

const BACKOFF_MS_MIN = 200
const BACKOFF_MS_MAX = 5_000
/** After a child has run this long, its restart delay is reset. */
const HEALTHY_MS = 10_000
/** Time for a child to stop by itself before SIGKILL. */
const STOP_MS = 8_000
/** The same for a child that is not ready yet. It has little to finish, and may be busy loading its threads. */
const STOP_STARTING_MS = 1_500

export interface Child {
  readonly name: string
  pid(): number | undefined
  /** Resolves with the child's first "ready" message. */
  readonly ready: Promise<unknown>
  /** Sends to the current process. The message is dropped if no process is running. */
  send(message: object): void
  /** Sets the handler for messages from the child. It stays in effect across restarts. */
  onMessage(handler: (message: object) => void): void
  /** Stops the child, and resolves when it has exited. May be called repeatedly. */
  stop(): Promise<void>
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
    /** Added to the child's environment. */
    readonly variables?: Readonly<Record<string, string>>
    /** Overrides the time that a ready child has to stop. */
    readonly stopMs?: number
    /** Decides whether to restart a child that exited unexpectedly. */
    readonly restart: () => boolean
    /**
     * Called when the child exited unexpectedly and is not restarted. Returns the Fault with which `ready`
     * rejects.
     */
    readonly onExit: (reason: string) => Fault
  },
): Child {
  const ready = Promise.withResolvers<unknown>()
  let child: ChildProcess | undefined
  let messageHandler: (message: object) => void = () => {}
  let isReady = false
  let stopping: Promise<void> | undefined
  let backoffMs = BACKOFF_MS_MIN
  let timer: NodeJS.Timeout | undefined
  ready.promise.catch(() => {})

  const start = (): void => {
    const startedMs = performance.now()
    isReady = false
    child = spawn(process.execPath, ['--disable-warning=ExperimentalWarning', ...argv], {
      stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
      detached: true,
      env: { ...process.env, ...options.variables },
    })
    child.on('message', (message) => {
      if ((message as { kind?: unknown }).kind === 'ready') {
        isReady = true
        ready.resolve(message)
      }
      messageHandler(message as object)
    })
    child.on('exit', (code, signal) => {
      if (stopping !== undefined) return
      const reason = signal ?? `exit code ${code}`
      if (!options.restart()) {
        ready.reject(options.onExit(reason))
        return
      }
      if (performance.now() - startedMs > HEALTHY_MS) backoffMs = BACKOFF_MS_MIN
      options.log.warn('child process exited; restarting', { process: name, reason, pauseMs: backoffMs })
      timer = setTimeout(start, backoffMs)
      backoffMs = Math.min(BACKOFF_MS_MAX, backoffMs * 2)
    })
  }
  const stop = async (): Promise<void> => {
    clearTimeout(timer)
    const running = child
    if (running === undefined || running.exitCode !== null || running.signalCode !== null) return
    const exited = new Promise((resolve) => running.once('exit', resolve))
    const wasReady = isReady
    // A child that is still loading its code would not notice the closed channel, but the signal kills it
    // immediately.
    if (wasReady && running.connected) running.disconnect()
    else running.kill('SIGTERM')
    const force = setTimeout(
      () => {
        if (wasReady) options.log.warn('child process did not stop in time and was killed', { process: name })
        running.kill('SIGKILL')
      },
      wasReady ? (options.stopMs ?? STOP_MS) : STOP_STARTING_MS,
    )
    await exited
    clearTimeout(force)
  }
  start()

  return {
    name,
    ready: ready.promise,
    pid: () => child?.pid,
    // Send errors are ignored: the `exit` handler reports a child that has exited.
    send: (message) => void (child?.connected === true && child.send(message, () => {})),
    onMessage: (handler) => void (messageHandler = handler),
    stop: () => (stopping ??= stop()),
  }
}
