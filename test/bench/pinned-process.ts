/**
 * Process helpers for benchmarks: starts Node processes, pins them to CPU cores where the system allows it,
 * and reads their CPU time from /proc.
 */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { existsSync, readdirSync, readFileSync } from 'node:fs'

/** /proc counts CPU time in hundredths of a second on every Linux that Node runs on. */
const TICKS_PER_SECOND = 100

let canPin: boolean | undefined

/** Runs a script in a new Node process with an IPC channel, pinned to `core` unless `taskset` is missing. */
export function spawnNode(script: string, args: readonly string[], core: number): ChildProcess {
  const nodeArgs = ['--disable-warning=ExperimentalWarning', script, ...args]
  const [command, all] = canTaskset(core)
    ? ['taskset', ['-c', String(core), process.execPath, ...nodeArgs]]
    : [process.execPath, nodeArgs]
  return spawn(command, all, { stdio: ['ignore', 'inherit', 'inherit', 'ipc'] })
}

function canTaskset(core: number): boolean {
  canPin ??= spawnSync('taskset', ['-c', String(core), 'true']).status === 0
  return canPin
}

/**
 * Returns the user and system time of a process's live threads, in seconds. The difference between two
 * readings is exact only if no thread exits in between.
 */
export function cpuSeconds(pid: number): number {
  // Prefer the scheduler's counter if the kernel has one: it is finer than the hundredths of a second in
  // `stat`.
  if (!existsSync(`/proc/${pid}/schedstat`)) return coarseCpuSeconds(pid)
  let nanoseconds = 0
  for (const thread of readdirSync(`/proc/${pid}/task`))
    nanoseconds += Number(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, 'utf8').split(' ')[0])
  return nanoseconds / 1e9
}

/** Returns the CPU time of a process, including threads that have exited, to two hundredths of a second. */
export function coarseCpuSeconds(pid: number): number {
  const stat = readFileSync(`/proc/${pid}/stat`, 'utf8')
  // The second field is the command name in parentheses, which may contain spaces.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  return (Number(fields[11]) + Number(fields[12])) / TICKS_PER_SECOND
}

/** Pins a running process with all its threads to one core. */
export function pin(pid: number, core: number): void {
  if (canTaskset(core)) spawnSync('taskset', ['-a', '-c', '-p', String(core), String(pid)])
}

/** Sends SIGTERM to a child process, and waits for it to exit. */
export async function stopProcess(child: ChildProcess): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return
  const { promise, resolve } = Promise.withResolvers<void>()
  child.once('exit', () => resolve())
  child.kill('SIGTERM')
  await promise
}

/**
 * Waits for the next IPC message from a child process.
 *
 * @throws if the child exits first
 */
export function nextMessage<T>(child: ChildProcess): Promise<T> {
  const { promise, resolve, reject } = Promise.withResolvers<T>()
  const onExit = (code: number | null, signal: string | null): void =>
    reject(new Error(`${child.spawnargs.join(' ')} exited (${signal ?? code})`))
  child.once('exit', onExit)
  child.once('message', (message) => {
    child.off('exit', onExit)
    resolve(message as T)
  })
  return promise
}
