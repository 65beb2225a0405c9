/**
 * Simulated process. Its program can be started, paused, killed between two turns or inside a commit, and
 * restarted by a supervisor.
 *
 * No code of a killed incarnation runs again: its timers do not fire, it receives no messages, and calls made
 * while its stack unwinds have no effect. Disks and stores outlive the process and are owned by whoever
 * created the program.
 */
import { assert } from '#base/lib/assert.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { Fields, Logger } from '#base/io/logger.ts'
import { createSimClock } from './clock.ts'
import type { ClockSkew, Incarnation, Program } from './incarnation.ts'
import type { SchedulerEvent } from './scheduler.ts'
import type { World } from './world.ts'

/** Fault codes with which a process may legitimately exit during a run. The supervisor then restarts it. */
const EXPECTED_EXITS: readonly (readonly [process: string, code: string])[] = [
  // The master restarted while records of its previous incarnation were still in transit, so its epoch is
  // already in use (docs/internals/fork-choice.md).
  ['master', 'master/duplicate-id'],
  ['master', 'feed/truncated'],
  // The process cannot open its log or create its store, so it has nothing to serve.
  ['feed', 'disk/failed'],
  ['feed', 'disk/full'],
  ['control', 'disk/failed'],
  ['replica', 'store/disk-low'],
]

const RESTART_MS_MIN = 50
const RESTART_MS_MAX = 400
/** A process that does not stop within this time is killed. */
const STOP_MS_MAX = 5_000
/**
 * Messages that production code logs only after a bug or store corruption. Logging one is a violation, so
 * they must match the production text exactly.
 */
const BUG_MESSAGES: readonly string[] = ['a request failed', 'a call failed']

export class SimProcess {
  readonly name: string
  readonly #world: World
  readonly #program: Program
  readonly #random: Prng
  #incarnation: (Incarnation & { end(): void; abort(): void }) | undefined
  #incarnations = 0
  #isPaused = false
  #pausedMs = 0
  #lastPause: ReturnType<Incarnation['lastPause']>
  #held: SchedulerEvent[] = []
  /** True if the supervisor should restart the process; false while a fault keeps it down. */
  #shouldRun = false
  #rate = 1
  #wallOffsetMs = 0
  /** The other role in the same process. */
  #partner: SimProcess | undefined

  constructor(name: string, world: World, program: Program) {
    this.name = name
    this.#world = world
    this.#program = program
    this.#random = world.random.child(name)
  }

  isUp(): boolean {
    return this.#incarnation !== undefined
  }
  isPaused(): boolean {
    return this.#isPaused
  }
  incarnation(): Incarnation | undefined {
    return this.#incarnation
  }
  incarnations(): number {
    return this.#incarnations
  }
  /** Returns the rate of the process's clock and the offset of its wall clock. */
  clockSkew(): ClockSkew {
    return { rate: this.#rate, wallOffsetMs: this.#wallOffsetMs }
  }
  /** Sets the clock's rate and wall offset. Timers that are already armed are unaffected. */
  setClock(rate: number, wallOffsetMs: number): void {
    this.#rate = rate
    this.#wallOffsetMs = wallOffsetMs
  }

  start(): void {
    this.#shouldRun = true
    if (this.#incarnation !== undefined) return
    const incarnation = this.#newIncarnation()
    this.#incarnation = incarnation
    this.#world.trace.line(this.name, `starts (incarnation ${this.#incarnations})`)
    void this.#run(incarnation)
  }

  /** Simulates SIGKILL. The process stays down until `start` is called. */
  kill(reason: string): void {
    this.#shouldRun = false
    this.#endIncarnation(reason)
  }
  /** Simulates SIGKILL, followed by a restart by the supervisor. */
  killAndRestart(reason: string): void {
    this.#endIncarnation(reason)
    this.#restartSoon()
  }
  /** Simulates SIGTERM, which lets the process shut down cleanly. */
  stop(): void {
    this.#shouldRun = false
    const incarnation = this.#incarnation
    if (incarnation === undefined) return
    this.#world.trace.line(this.name, 'receives SIGTERM')
    incarnation.abort()
    this.#world.scheduler.after(STOP_MS_MAX, undefined, () => {
      if (this.#incarnation === incarnation) this.#endIncarnation('did not stop in time and is killed')
    })
  }
  /** Makes two roles pause and resume together, as they do in one process. Each still restarts by itself. */
  pauseWith(other: SimProcess): void {
    this.#partner = other
    other.#partner = this
  }
  pause(): void {
    if (this.#incarnation === undefined || this.#isPaused) return
    this.#isPaused = true
    this.#pausedMs = this.#world.scheduler.nowMs()
    this.#world.trace.line(this.name, 'is paused')
    this.#partner?.pause()
  }
  resume(): void {
    if (!this.#isPaused) return
    this.#isPaused = false
    this.#lastPause = { fromMs: this.#pausedMs, untilMs: this.#world.scheduler.nowMs() }
    this.#world.trace.line(this.name, 'is resumed')
    for (const event of this.#held.splice(0)) this.#world.scheduler.reschedule(event)
    this.#partner?.resume()
  }

  #newIncarnation() {
    const controller = new AbortController()
    const cleanups: (() => void)[] = []
    let alive = true
    let timers = 0
    // The name seeds the generator: changing it changes the run of every seed.
    const random = this.#random.child(`life ${++this.#incarnations}`)
    const incarnation: Incarnation & { end(): void; abort(): void } = {
      name: this.name,
      number: this.#incarnations,
      random,
      clock: undefined as never,
      log: createSimLogger(this.name, this.#world, () => alive),
      signal: controller.signal,
      isAlive: () => alive,
      disposition: () => {
        if (!alive) return 'drop'
        return this.#isPaused ? 'hold' : 'run'
      },
      hold: (event) => void this.#held.push(event),
      after: (delayMs, callback) => this.#world.scheduler.after(delayMs, incarnation, callback),
      onEnd: (cleanup) => void cleanups.push(cleanup),
      killAndRestart: (reason) => this.killAndRestart(reason),
      clockSkew: () => this.clockSkew(),
      lastPause: () => this.#lastPause,
      timers: () => timers,
      timerArmed: (change) => (timers += change),
      end() {
        alive = false
        for (const cleanup of cleanups) cleanup()
      },
      abort: () => controller.abort(new Fault('scope/closed', `${this.name} was asked to stop`)),
    }
    return Object.assign(incarnation, { clock: createSimClock(incarnation, this.#world) })
  }

  async #run(incarnation: Incarnation): Promise<void> {
    let failure: unknown
    try {
      await this.#program(incarnation)
    } catch (error) {
      failure = error
    }
    if (!incarnation.isAlive()) return
    if (failure !== undefined) this.#checkExit(failure)
    this.#endIncarnation(failure === undefined ? 'exits cleanly' : `exits: ${messageOf(failure)}`)
    if (this.#shouldRun) this.#restartSoon()
  }

  #restartSoon(): void {
    const delayMs = this.#random.between(RESTART_MS_MIN, RESTART_MS_MAX)
    this.#world.scheduler.after(delayMs, undefined, () => {
      if (this.#shouldRun) this.start()
    })
  }

  /** Reports a bug unless the process exited with one of the expected Fault codes. */
  #checkExit(failure: unknown): void {
    const code = faultCode(failure)
    if (EXPECTED_EXITS.some(([name, known]) => this.name.startsWith(name) && code === known)) return
    const stack = failure instanceof Error ? (failure.stack ?? '') : ''
    this.#world.violate('bug', `${this.name} exits: ${code ?? ''} ${messageOf(failure)} ${stack}`)
  }

  #endIncarnation(reason: string): void {
    const incarnation = this.#incarnation
    if (incarnation === undefined) return
    assert(incarnation.isAlive(), 'an incarnation must end only once')
    this.#world.trace.line(this.name, reason)
    this.#incarnation = undefined
    this.#isPaused = false
    this.#lastPause = undefined
    this.#held = []
    incarnation.end()
    this.#partner?.resume()
  }
}

/**
 * Simulated `Logger` of one process incarnation. It writes warnings and errors to the trace, and also info
 * lines if the trace is verbose.
 */
function createSimLogger(name: string, world: World, isAlive: () => boolean): Logger {
  const write = (level: string, message: string, fields: Fields): void => {
    if (!isAlive()) return
    world.trace.line(name, `${level} ${message}${formatFields(fields)}`)
    if (BUG_MESSAGES.includes(message))
      world.violate('bug', `${name} logged: ${message}${formatFields(fields)}`)
  }
  const logger = (own: Fields): Logger => ({
    error: (message, fields) => write('error', message, { ...own, ...fields }),
    warn: (message, fields) => write('warn', message, { ...own, ...fields }),
    info: (message, fields) => {
      if (world.isVerbose) write('info', message, { ...own, ...fields })
    },
    debug: () => {},
    with: (fields) => logger({ ...own, ...fields }),
  })
  return logger({})
}

function formatFields(fields: Fields): string {
  const entries = Object.entries(fields).filter(([, value]) => value !== undefined)
  return entries.length === 0 ? '' : ` {${entries.map(([k, v]) => `${k}: ${String(v)}`).join(', ')}}`
}
