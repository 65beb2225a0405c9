/** A drover process that a test can start, kill and restart. Its log is kept for error messages. */
import assert from 'node:assert/strict'
import { type ChildProcess, spawn } from 'node:child_process'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { scaled, waitFor } from './wait.ts'

/** The root directory of this project. A test can run a modified copy instead. */
const PROJECT = join(import.meta.dirname, '..', '..')
const READY_MS = 60_000
const STOP_MS = scaled(10_000)
/**
 * Time for a process to exit, by itself or after a signal, before the test fails. Some commands are
 * configured to wait for a minute.
 */
const EXIT_MS = scaled(120_000)
const LOGGED_MS = 60_000
const LOG_BYTES_MAX = 200_000

export interface ExitResult {
  readonly code: number | null
  readonly output: string
}

export class DroverProcess {
  readonly args: readonly string[]
  #child: ChildProcess | undefined
  #log = ''
  #procs: string | undefined
  #project = PROJECT
  #env = process.env
  #more: readonly string[] = []
  #fatal: RegExp | undefined

  constructor(...args: readonly string[]) {
    this.args = args
  }

  /** Starts the process in a cgroup. `procs` is the path of its `cgroup.procs` file. */
  inCgroup(procs: string): this {
    this.#procs = procs
    return this
  }

  /** Uses the source in another directory from the next start on. */
  from(project: string, env = process.env): this {
    this.#env = env
    this.#project = project
    return this
  }

  /** Adds variables to its environment from the next start on. */
  withEnv(more: NodeJS.ProcessEnv): this {
    this.#env = { ...this.#env, ...more }
    return this
  }

  /** Adds arguments from the next start on, in place of those of an earlier call. */
  withArgs(...more: readonly string[]): this {
    this.#more = more
    return this
  }

  /** Kills the process as soon as it logs this, so that whoever waits for it fails at once, and shows the log. */
  killOn(line: RegExp): this {
    this.#fatal = line
    return this
  }

  get log(): string {
    return this.#log
  }
  get pid(): number | undefined {
    return this.#child?.pid
  }
  /** The signal or exit code of the process. */
  get exitStatus(): string {
    return String(this.#child?.signalCode ?? this.#child?.exitCode)
  }
  get isRunning(): boolean {
    return this.#child !== undefined && this.#child.exitCode === null && this.#child.signalCode === null
  }

  /** Starts the process, and resolves with its "ready" message. Rejects with its log if it exits first. */
  async start(readyMs = READY_MS): Promise<Record<string, unknown>> {
    const { promise, resolve, reject } = Promise.withResolvers<Record<string, unknown>>()
    const words = [process.execPath, ...commandLine([...this.args, ...this.#more], this.#project)]
    // The process must join the cgroup before it starts Node: memory allocated earlier would not count, and
    // Node reads the limit at startup.
    const enter = ['/bin/sh', '-c', 'echo $$ > "$0"; exec "$@"', this.#procs ?? '']
    const [command, ...args] = this.#procs === undefined ? words : [...enter, ...words]
    const child = spawn(command as string, args, { env: this.#env, stdio: ['ignore', 'pipe', 'pipe', 'ipc'] })
    this.#child = child
    const keep = (bytes: Buffer): void => {
      this.#log = (this.#log + bytes.toString()).slice(-LOG_BYTES_MAX)
      if (this.#fatal?.test(bytes.toString())) child.kill('SIGKILL')
    }
    child.stdout?.on('data', keep)
    child.stderr?.on('data', keep)
    child.on('message', (message) => {
      if ((message as { kind?: string }).kind === 'ready') resolve(message as Record<string, unknown>)
    })
    child.on('exit', (code, signal) =>
      reject(new Error(`drover ${this.args[0]} exited (${signal ?? code}):\n${this.#log}`)),
    )
    const timer = setTimeout(
      () => reject(new Error(`drover ${this.args[0]} was not ready in time:\n${this.#log}`)),
      scaled(readyMs),
    )
    try {
      return await promise
    } finally {
      clearTimeout(timer)
    }
  }

  /** Waits for a log line. A line may arrive after its effect, and even after the process has exited. */
  async waitForLog(line: RegExp): Promise<void> {
    await waitFor(`${line} in the log`, LOGGED_MS, () => {
      assert.match(this.#log, line)
      return true
    })
  }

  /**
   * Sends a signal and returns the exit code.
   *
   * @throws if the process has not exited after two minutes; it is then killed
   */
  async kill(signal: NodeJS.Signals): Promise<number | null> {
    const child = this.#child
    if (child === undefined || !this.isRunning) return child?.exitCode ?? null
    const ended = exitCodeOf(child, this.args, () => this.log)
    child.kill(signal)
    return ended
  }

  /** Closes the IPC channel to the process, as happens when its supervisor exits. */
  disconnect(): void {
    this.#child?.disconnect()
  }

  /** Sends a signal that the process survives. Only `drover run` survives SIGHUP. */
  signal(signal: 'SIGSTOP' | 'SIGCONT' | 'SIGHUP'): void {
    this.#child?.kill(signal)
  }

  /**
   * Waits until the process exits by itself, and returns its exit code.
   *
   * @throws if that takes more than two minutes; it is then killed
   */
  async waitForExit(): Promise<number | null> {
    const child = this.#child
    if (child === undefined || !this.isRunning) return child?.exitCode ?? null
    return exitCodeOf(child, this.args, () => this.log)
  }

  /** Stops the process gracefully. Sends SIGKILL if that takes too long. */
  async stop(): Promise<void> {
    const force = setTimeout(() => this.#child?.kill('SIGKILL'), STOP_MS)
    // After SIGTERM a gateway would wait for load balancers.
    await this.kill(this.args[0] === 'gateway' ? 'SIGINT' : 'SIGTERM')
    clearTimeout(force)
  }

  /**
   * Runs a command to completion.
   *
   * @throws if that takes more than two minutes; it is then killed
   */
  static run(...args: readonly string[]): Promise<ExitResult> {
    return DroverProcess.runFrom(PROJECT, ...args)
  }

  /** Like `run`, with the source in another directory. */
  static async runFrom(project: string, ...args: readonly string[]): Promise<ExitResult> {
    const child = spawn(process.execPath, commandLine(args, project), { stdio: ['ignore', 'pipe', 'pipe'] })
    let output = ''
    child.stdout.on('data', (bytes: Buffer) => (output += bytes.toString()))
    child.stderr.on('data', (bytes: Buffer) => (output += bytes.toString()))
    const closed = new Promise((resolve) => child.once('close', resolve))
    const code = await exitCodeOf(child, args, () => output)
    await closed
    return { code, output }
  }
}

/** Returns the arguments with which Node runs a drover command. */
export function commandLine(args: readonly string[], project = PROJECT): string[] {
  const bundle = join(project, 'dist', 'main.js')
  const source = join(project, 'src', 'cli', 'main.ts')
  // A clone of another release runs from its sources, because its bundle may be stale.
  const isBundled = process.env['TEST_DROVER_MAIN'] === bundle || !existsSync(source)
  // Fail on a deprecation warning, which Node would print as plain text among the lines of the log.
  const deprecations = project === PROJECT ? ['--throw-deprecation'] : []
  return ['--disable-warning=ExperimentalWarning', ...deprecations, isBundled ? bundle : source, ...args]
}

function exitCodeOf(
  child: ChildProcess,
  args: readonly string[],
  output: () => string,
): Promise<number | null> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => {
      child.kill('SIGKILL')
      const tail = output().slice(-2_000)
      reject(new Error(`drover ${args.join(' ')} did not exit within ${EXIT_MS / 1_000} s\n${tail}`))
    }, EXIT_MS)
    child.once('exit', (code) => {
      clearTimeout(timer)
      resolve(code)
    })
  })
}

/** Returns the child processes of `parent`, with their command lines. Linux only. */
export function childrenOf(parent: number | undefined): { readonly pid: number; readonly argv: string[] }[] {
  const numbers = readdirSync('/proc').filter((name) => /^\d+$/.test(name))
  return numbers.flatMap((pid) => {
    try {
      const stat = readFileSync(`/proc/${pid}/stat`, 'utf8')
      const [, owner] = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
      if (Number(owner) !== parent) return []
      return [{ pid: Number(pid), argv: readFileSync(`/proc/${pid}/cmdline`, 'utf8').split(/[\0 ]/) }]
    } catch {
      return [] // the process has exited in the meantime
    }
  })
}
