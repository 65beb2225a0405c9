/**
 * Supervises the children of `drover dev`. Each child is a process with an IPC channel, and closing the
 * channel ends it. A child that dies is restarted with increasing delays. Each child leads its own process
 * group, so ctrl-C only reaches the supervisor, which stops the children in order.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import type { Fault } from '#lib/fault.ts'
import type { Logger } from '#io/logger.ts'

const PAUSE_MS_FIRST = 200
const PAUSE_MS_MAX = 5_000
/** After a child has run this long, its restart delay is reset. */
const HEALTHY_MS = 10_000
/** Time for a child to stop by itself before SIGKILL. */
const STOP_MS = 8_000

export interface Child {
  readonly name: string
  pid(): number | undefined
  /** Resolves with the child's first "ready" message. */
  readonly ready: Promise<unknown>
  /** Sends to the current process. The message is dropped if no process is running. */
  send(message: object): void
  /** Messages of the child and of those that are started in its place. */
  onMessage(handler: (message: object) => void): void
  stop(): Promise<void>
}

export function superviseChild(
  name: string,
  argv: readonly string[],
  options: {
    readonly log: Logger
    /** Added to the child's environment. */
    readonly variables?: Readonly<Record<string, string>>
    /** Decides whether to restart a child that ended unexpectedly. */
    readonly restart: () => boolean
    /**
     * Called when the child ended unexpectedly and is not restarted. Returns the fault with which `ready`
     * rejects.
     */
    readonly onExit: (reason: string) => Fault
  },
): Child {
  const ready = Promise.withResolvers<unknown>()
  let child: ChildProcess | undefined
  let take: (message: object) => void = () => {}
  let stopping = false
  let pauseMs = PAUSE_MS_FIRST
  let timer: NodeJS.Timeout | undefined
  ready.promise.catch(() => {})

  const start = (): void => {
    const startedMs = performance.now()
    child = spawn(process.execPath, ['--disable-warning=ExperimentalWarning', ...argv], {
      stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
      detached: true,
      env: { ...process.env, ...options.variables },
    })
    child.on('message', (message) => {
      if ((message as { kind?: unknown }).kind === 'ready') ready.resolve(message)
      take(message as object)
    })
    child.on('exit', (code, signal) => {
      if (stopping) return
      const reason = signal ?? `exit code ${code}`
      if (!options.restart()) {
        ready.reject(options.onExit(reason))
        return
      }
      if (performance.now() - startedMs > HEALTHY_MS) pauseMs = PAUSE_MS_FIRST
      options.log.warn('a process ended and will be restarted', { process: name, reason, pauseMs })
      timer = setTimeout(start, pauseMs)
      pauseMs = Math.min(PAUSE_MS_MAX, pauseMs * 2)
    })
  }
  start()

  return {
    name,
    ready: ready.promise,
    pid: () => child?.pid,
    // Errors are ignored: `exit` reports a child that has ended.
    send: (message) => void (child?.connected === true && child.send(message, () => {})),
    onMessage: (handler) => void (take = handler),
    async stop() {
      stopping = true
      clearTimeout(timer)
      const running = child
      if (running === undefined || running.exitCode !== null || running.signalCode !== null) return
      const { promise: gone, resolve } = Promise.withResolvers<void>()
      running.once('exit', () => resolve())
      if (running.connected) running.disconnect()
      else running.kill('SIGTERM')
      const force = setTimeout(() => {
        options.log.warn('a process did not stop in time and was killed', { process: name })
        running.kill('SIGKILL')
      }, STOP_MS)
      await gone
      clearTimeout(force)
    },
  }
}
