/**
 * A simulated process. Its program can be started, killed between two turns or inside a commit, paused, and
 * restarted by a supervisor. No code of a killed life is called again: its timers do not fire, and it
 * receives no messages. Calls that it still makes while its stack unwinds have no effect. Disks and stores
 * outlive the process, and the creator of the program keeps them.
 */
import { assert } from '#lib/assert.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import type { Prng } from '#lib/prng.ts'
import { createLifeClock } from './clock.ts'
import type { ClockFacts, Life, Program } from './life.ts'
import { createLifeLog } from './log.ts'
import type { SchedulerEvent } from './scheduler.ts'
import type { World } from './world.ts'

/** Faults that may end a process during a run. The supervisor restarts it. */
const EXITS: readonly (readonly [process: string, code: string])[] = [
  // The master restarted while records of its last life were still in transit, so its epoch is taken
  // (architecture §4).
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
  /** The rate of its clock and the error of its wall clock. */
  clockFacts(): ClockFacts {
    return { rate: this.#rate, wallOffsetMs: this.#wallOffsetMs }
  }
  /** Affects only timers that are armed later. */
  setClock(rate: number, wallOffsetMs: number): void {
    this.#rate = rate
    this.#wallOffsetMs = wallOffsetMs
  }

  start(): void {
    this.#isWanted = true
    if (this.#life !== undefined) return
    const life = this.#newLife()
    this.#life = life
    this.#world.trace.line(this.name, `starts (life ${this.#lives})`)
    void this.#run(life)
  }

  /** SIGKILL. The process stays down until `start`. */
  kill(why: string): void {
    this.#isWanted = false
    this.#endLife(why)
  }
  /** SIGKILL, followed by a restart. */
  killAndRestart(why: string): void {
    this.#endLife(why)
    this.#restartSoon()
  }
  /** SIGTERM: the process can shut down cleanly. */
  stop(): void {
    this.#isWanted = false
    const life = this.#life
    if (life === undefined) return
    this.#world.trace.line(this.name, 'is asked to stop')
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
    this.#endLife(failure === undefined ? 'ends' : `exits: ${messageOf(failure)}`)
    if (this.#isWanted) this.#restartSoon()
  }

  #restartSoon(): void {
    const delayMs = this.#random.between(RESTART_MS_MIN, RESTART_MS_MAX)
    this.#world.scheduler.after(delayMs, undefined, () => {
      if (this.#isWanted) this.start()
    })
  }

  /** A process may only end with a Fault. Any other error is a bug. */
  #judge(failure: unknown): void {
    const code = faultCode(failure)
    if (EXITS.some(([name, known]) => this.name.startsWith(name) && code === known)) return
    const stack = failure instanceof Error ? (failure.stack ?? '') : ''
    this.#world.violate('bug', `${this.name} exits: ${code ?? ''} ${messageOf(failure)} ${stack}`)
  }

  #endLife(why: string): void {
    const life = this.#life
    if (life === undefined) return
    assert(life.isAlive(), 'a life ends once')
    this.#world.trace.line(this.name, why)
    this.#life = undefined
    this.#isPaused = false
    this.#lastPause = undefined
    this.#held = []
    life.end()
  }
}
