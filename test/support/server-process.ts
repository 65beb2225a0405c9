/** A server of another project, such as a proxy, that a test can start, kill and start again. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { appendFileSync, closeSync, openSync, readFileSync } from 'node:fs'
import { waitFor } from './wait.ts'

/** On a busy machine, BNB Smart Chain takes over 30 s to load its KZG setup. */
const START_MS = 120_000

/** A test that dies leaves no server behind. */
const servers: ServerProcess[] = []
process.once('exit', () => servers.forEach((server) => server[Symbol.dispose]()))

export class ServerProcess implements Disposable {
  readonly #command: readonly [string, ...string[]]
  readonly #logFile: string
  readonly #probe: () => Promise<unknown>
  #child: ChildProcess | undefined

  /** @param probe resolves to anything but undefined once the server has started */
  constructor(command: readonly [string, ...string[]], logFile: string, probe: () => Promise<unknown>) {
    this.#command = command
    this.#logFile = logFile
    this.#probe = probe
    servers.push(this)
  }

  get pid(): number | undefined {
    return this.#child?.pid
  }

  /** @throws with the server's log if it does not start */
  async start(): Promise<this> {
    const [program, ...args] = this.#command
    const log = openSync(this.#logFile, 'a')
    this.#child = spawn(program, args, { stdio: ['ignore', log, log] })
    this.#child.on('error', ({ message }) => appendFileSync(this.#logFile, message))
    closeSync(log)
    try {
      await waitFor(program, START_MS, this.#probe)
    } catch (cause) {
      throw new Error(`${program} did not start:\n${readFileSync(this.#logFile, 'utf8').slice(-3_000)}`, {
        cause,
      })
    }
    return this
  }

  async kill(signal: NodeJS.Signals): Promise<void> {
    if (this.#child?.kill(signal)) await once(this.#child, 'exit')
  }

  [Symbol.dispose](): void {
    this.#child?.kill('SIGKILL')
  }
}
