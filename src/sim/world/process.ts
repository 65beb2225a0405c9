/**
 * Simulated process. Its program can be started, paused, killed between two turns or inside a commit, and
 * restarted by a supervisor.
 *
 * No code of a killed incarnation runs again: its timers do not fire, it receives no messages, and calls made
 * while its stack unwinds have no effect. Disks and stores outlive the process and are owned by whoever
 * created the program.
 */
import { assert } from '#lib/assert.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import type { Prng } from '#lib/prng.ts'
import { createLifeClock } from './clock.ts'
import type { ClockFacts, Life, Program } from './life.ts'
import { createLifeLog } from './log.ts'
import type { SchedulerEvent } from './scheduler.ts'
import type { World } from './world.ts'

/** Fault codes with which a process may legitimately exit during a run. The supervisor then restarts it. */
const EXITS: readonly (readonly [process: string, code: string])[] = [
  // The master restarted while records of its previous incarnation were still in transit, so its epoch is
  // already in use (docs/fork-choice.md).
  ['master', 'master/duplicate-id'],
  ['master', 'master/fenced'],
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

export class SimProcess {
  readonly name: string
  readonly #world: World
  readonly #program: Program
  readonly #random: Prng
  #life: (Life & { end(): void; abort(): void }) | undefined
  #lives = 0
  #isPaused = false
  #pausedMs = 0
  #lastPause: ReturnType<Life['lastPause']>
  #held: SchedulerEvent[] = []
  /** True if the supervisor should restart the process; false while a fault keeps it down. */
  #isWanted = false
  #rate = 1
  #wallOffsetMs = 0

  constructor(name: string, world: World, program: Program) {
    this.name = name
    this.#world = world
    this.#program = program
    this.#random = world.random.child(name)
  }

  isUp(): boolean {
    return this.#life !== undefined
  }
  isPaused(): boolean {
    return this.#isPaused
  }
  life(): Life | undefined {
    return this.#life
  }
  lives(): number {
    return this.#lives
  }
  /** Returns the rate of the process's clock and the offset of its wall clock. */
  clockFacts(): ClockFacts {
    return { rate: this.#rate, wallOffsetMs: this.#wallOffsetMs }
  }
  /** Sets the clock's rate and wall offset. Timers that are already armed are unaffected. */
  setClock(rate: number, wallOffsetMs: number): void {
    this.#rate = rate
    this.#wallOffsetMs = wallOffsetMs
  }

  start(): void {
    this.#isWanted = true
    if (this.#life !== undefined) return
    const life = this.#newLife()
    this.#life = life
    this.#world.trace.line(this.name, `starts (incarnation ${this.#lives})`)
    void this.#run(life)
  }

  /** Simulates SIGKILL. The process stays down until `start` is called. */
  kill(why: string): void {
    this.#isWanted = false
    this.#endLife(why)
  }
  /** Simulates SIGKILL, followed by a restart by the supervisor. */
  killAndRestart(why: string): void {
    this.#endLife(why)
    this.#restartSoon()
  }
  /** Simulates SIGTERM, which lets the process shut down cleanly. */
  stop(): void {
    this.#isWanted = false
    const life = this.#life
    if (life === undefined) return
    this.#world.trace.line(this.name, 'receives SIGTERM')
    life.abort()
    this.#world.scheduler.after(STOP_MS_MAX, undefined, () => {
      if (this.#life === life) this.#endLife('did not stop in time and is killed')
    })
  }
  pause(): void {
    if (this.#life === undefined || this.#isPaused) return
    this.#isPaused = true
    this.#pausedMs = this.#world.scheduler.nowMs()
    this.#world.trace.line(this.name, 'is paused')
  }
  resume(): void {
    if (!this.#isPaused) return
    this.#isPaused = false
    this.#lastPause = { fromMs: this.#pausedMs, untilMs: this.#world.scheduler.nowMs() }
    this.#world.trace.line(this.name, 'is resumed')
    for (const event of this.#held.splice(0)) this.#world.scheduler.again(event)
  }

  #newLife() {
    const controller = new AbortController()
    const cleanups: (() => void)[] = []
    let alive = true
    let timers = 0
    const random = this.#random.child(`life ${++this.#lives}`)
    const life: Life & { end(): void; abort(): void } = {
      name: this.name,
      number: this.#lives,
      random,
      clock: undefined as never,
      log: createLifeLog(this.name, this.#world, () => alive),
      signal: controller.signal,
      isAlive: () => alive,
      fate: () => (!alive ? 'drop' : this.#isPaused ? 'hold' : 'run'),
      hold: (event) => void this.#held.push(event),
      after: (delayMs, fire) => this.#world.scheduler.after(delayMs, life, fire),
      onEnd: (cleanup) => void cleanups.push(cleanup),
      killAndRestart: (why) => this.killAndRestart(why),
      clockFacts: () => this.clockFacts(),
      lastPause: () => this.#lastPause,
      timers: () => timers,
      timerArmed: (change) => (timers += change),
      end() {
        alive = false
        for (const cleanup of cleanups) cleanup()
      },
      abort: () => controller.abort(new Fault('scope/closed', `${this.name} was asked to stop`)),
    }
    return Object.assign(life, { clock: createLifeClock(life, this.#world) })
  }

  async #run(life: Life): Promise<void> {
    let failure: unknown
    try {
      await this.#program(life)
    } catch (thrown) {
      failure = thrown
    }
    if (!life.isAlive()) return
    if (failure !== undefined) this.#judge(failure)
    this.#endLife(failure === undefined ? 'exits cleanly' : `exits: ${messageOf(failure)}`)
    if (this.#isWanted) this.#restartSoon()
  }

  #restartSoon(): void {
    const delayMs = this.#random.between(RESTART_MS_MIN, RESTART_MS_MAX)
    this.#world.scheduler.after(delayMs, undefined, () => {
      if (this.#isWanted) this.start()
    })
  }

  /** Reports a bug unless the process exited with one of the expected Fault codes. */
  #judge(failure: unknown): void {
    const code = faultCode(failure)
    if (EXITS.some(([name, known]) => this.name.startsWith(name) && code === known)) return
    const stack = failure instanceof Error ? (failure.stack ?? '') : ''
    this.#world.violate('bug', `${this.name} exits: ${code ?? ''} ${messageOf(failure)} ${stack}`)
  }

  #endLife(why: string): void {
    const life = this.#life
    if (life === undefined) return
    assert(life.isAlive(), 'an incarnation must end only once')
    this.#world.trace.line(this.name, why)
    this.#life = undefined
    this.#isPaused = false
    this.#lastPause = undefined
    this.#held = []
    life.end()
  }
}
