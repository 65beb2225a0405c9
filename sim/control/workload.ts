/**
 * Workload generator and consistency checker for the `Control` interface. The same code runs in the
 * simulation and against real processes, on both Raft and etcd. Every written value is unique, so a value
 * identifies its write.
 */
import { faultCode } from '#base/lib/fault.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Change, Control, Item, ReadConsistency } from '#cluster/control/control.ts'
import { checkHistory, type Operation } from './linearizability.ts'

export interface User {
  readonly control: Control
  readonly clock: Clock
  readonly random: Prng
}

interface Session {
  readonly items: Map<string, Item | undefined>
  /** Call time of this user's last completed write. None of its later reads may return an earlier state. */
  wroteAt: number
}

export interface WorkloadOptions {
  readonly keys: number
  /** Maximum pause between two operations of a user. */
  readonly pauseMs: number
  readonly leaseMs: number
  /** A clock shared by all users. */
  readonly nowMs: () => number
}

export class Workload {
  readonly counts = { answered: 0, unavailable: 0, locks: 0, changes: 0 }
  readonly #options: WorkloadOptions
  #isStopped = false
  readonly #settled = new AbortController()
  /** Revisions of writes that are known to have changed a key. */
  readonly #changed = new Set<number>()
  readonly #history: (Operation & { readonly text: string })[] = []
  readonly #violations: string[] = []
  readonly #revisions = new Map<string, number>()
  readonly #watches: { readonly after: number; last: number; readonly seen: Set<number>; isOpen: boolean }[] =
    []
  #values = 0
  #lockedUntilMs = 0

  constructor(options: WorkloadOptions) {
    this.#options = options
  }

  stop(): void {
    this.#isStopped = true
  }

  /** Issues reads at every consistency level, writes, deletes, compare-and-set and batches, two at a time. */
  async runOperations(user: User): Promise<void> {
    const { random } = user
    const session: Session = { items: new Map(), wroteAt: 0 }
    const reads: ReadConsistency[] = [
      'linearizable',
      'lease',
      'follower',
      'any',
      { staleMs: this.#options.pauseMs },
    ]
    const operate = (): Promise<void> => {
      const key = `k/${random.between(1, this.#options.keys)}`
      if (random.chance(0.1)) return this.#usePair(user, random.pick(reads))
      return random.chance(0.5)
        ? this.#write(user, session, key)
        : this.#read(user, session, { key, read: random.pick(reads) })
    }
    await Promise.all([this.#repeat(user, operate), this.#repeat(user, operate)])
  }

  /** Issues reads only, so that no write of its own redirects this user away from a partitioned member. */
  observe(user: User): Promise<void> {
    const session: Session = { items: new Map(), wroteAt: 0 }
    const read = user.random.pick<ReadConsistency>([
      'lease',
      { staleMs: Math.round(this.#options.pauseMs / 4) },
    ])
    return this.#repeat(user, () => this.#read(user, session, { key: 'k/1', read }))
  }

  /** Repeatedly acquires a lock as a coordinator does, renews it a few times, and lets it expire. */
  lock(user: User): Promise<void> {
    const { control, clock, random } = user
    const { nowMs, leaseMs } = this.#options
    return this.#repeat(user, async () => {
      if ((await control.get('lock')) !== undefined) return clock.sleep(leaseMs / 2)
      let sinceMs = nowMs()
      const { id, ttlMs } = await control.grant(leaseMs)
      const { kind } = await control.write(
        [{ key: 'lock', value: id, lease: id }],
        [{ key: 'lock', revision: 0 }],
      )
      if (kind !== 'done' || nowMs() >= sinceMs + ttlMs) return
      this.counts.locks++
      if (nowMs() < this.#lockedUntilMs)
        this.#violations.push(`lease ${id} acquired a lock that was still held`)
      do {
        this.#lockedUntilMs = Math.max(this.#lockedUntilMs, sinceMs + ttlMs)
        await clock.sleep(random.unit() * ttlMs * 1.3)
        const isHeld = (await control.get('lock'))?.value === id
        const earlyMs = sinceMs + ttlMs - nowMs()
        if (!isHeld && earlyMs > 0) this.#violations.push(`lease ${id} expired at least ${earlyMs} ms early`)
        sinceMs = nowMs()
      } while (!this.#isStopped && random.chance(0.8) && (await control.renew(id)))
    })
  }

  /** Watches the keys, reopening the watch as needed, until `settle` completes. */
  async watch({ control }: User): Promise<void> {
    while (!this.#settled.signal.aborted) await this.#attempt(() => this.#follow(control))
  }

  async #follow(control: Control): Promise<void> {
    const { revision: after } = await control.list('k/')
    const watch = { after, last: after, seen: new Set<number>(), isOpen: true }
    this.#watches.push(watch)
    try {
      for await (const changes of control.watch('k/', after, this.#settled.signal)) {
        for (const change of changes) {
          if (change.revision <= watch.last)
            this.#violations.push(`a watch delivered revision ${change.revision} after ${watch.last}`)
          watch.last = change.revision
          watch.seen.add(change.revision)
          this.#recordChange(change)
          this.counts.changes++
        }
      }
    } finally {
      watch.isOpen = false
    }
  }

  /**
   * Reads each key once more after the users have stopped. Resolves when the lock has expired, a write has
   * succeeded, and all watches have caught up.
   */
  async settle(user: User): Promise<void> {
    for (let isSettled = false; !isSettled; await user.clock.sleep(isSettled ? 0 : this.#options.leaseMs)) {
      await this.#attempt(async () => {
        if ((await user.control.get('lock')) !== undefined) return
        const session: Session = { items: new Map(), wroteAt: 0 }
        for (let i = 1; i <= this.#options.keys; i++)
          await this.#read(user, session, { key: `k/${i}`, read: 'linearizable' })
        await this.#write(user, session, 'k/1')
        isSettled = true
      })
    }
    const newest = [...this.#changed].reduce((a, b) => Math.max(a, b), 0)
    while (this.#watches.some(({ isOpen, last }) => isOpen && last < newest)) await user.clock.sleep(20)
    this.#settled.abort()
  }

  violations(): string[] {
    const missed = this.#watches.flatMap(({ after, last, seen }) =>
      [...this.#changed].flatMap((revision) =>
        revision > after && revision <= last && !seen.has(revision)
          ? `a watch missed revision ${revision}`
          : [],
      ),
    )
    const verdict = checkHistory(this.#history)
    if (verdict.kind === 'undecided') missed.push('the linearizability check reached its step limit')
    if (verdict.kind === 'violated') {
      const { text, key, calledAt, returnedAt } = verdict.stuck
      missed.push(
        `not linearizable: ${text} of ${key}, from ${calledAt.toFixed(1)} to ${returnedAt?.toFixed(1)} ms`,
      )
    }
    return [...this.#violations, ...missed]
  }

  async #read(
    { control }: User,
    session: Session,
    { key, read }: { key: string; read: ReadConsistency },
  ): Promise<void> {
    const { nowMs } = this.#options
    const ageMs = allowedAgeMs(read)
    // A stale read is checked as a linearizable read with an earlier call time.
    const calledAt = Math.max(session.wroteAt, nowMs() - ageMs)
    const before = session.items.get(key)
    const item = await control.get(key, read)
    if (item && before && item.revision < before.revision)
      this.#violations.push(`a user read ${item.value} after ${before.value}`)
    const value = item?.value ?? ''
    this.#history.push({
      key,
      calledAt,
      returnedAt: nowMs(),
      needs: (found) => found === value,
      text: `the read ${JSON.stringify(read)} = "${value}"`,
    })
    session.items.set(key, item)
    if (item !== undefined) this.#recordChange(item)
  }

  async #write({ control, random }: User, session: Session, key: string): Promise<void> {
    const value = random.chance(0.15) ? null : `v${++this.#values}`
    const known = session.items.get(key)
    const isGuarded = random.chance(0.4)
    const needs = (found: string): boolean => !isGuarded || found === (known?.value ?? '')
    const call = { key, calledAt: this.#options.nowMs(), text: `the write of ${value}` }
    const effect = { needs, makes: () => value ?? '' }
    const at = this.#history.push({ ...call, ...effect, returnedAt: undefined }) - 1
    const written = await control.write(
      [{ key, value }],
      isGuarded ? [{ key, revision: known?.revision ?? 0 }] : [],
    )
    const outcome = written.kind === 'done' ? effect : { needs: (found: string) => !needs(found) }
    this.#history[at] = { ...call, ...outcome, returnedAt: this.#options.nowMs() }
    if (written.kind !== 'done') return
    if (isGuarded && known !== undefined) this.#changed.add(written.revision)
    session.wroteAt = Math.max(session.wroteAt, call.calledAt)
    this.#recordChange({ key, value, revision: written.revision })
  }

  async #usePair({ control, random }: User, read: ReadConsistency): Promise<void> {
    const value = `v${++this.#values}`
    if (random.chance(0.5))
      return void (await control.write(['pair/a', 'pair/b'].map((key) => ({ key, value }))))
    const [a, b] = (await control.list('pair/', read)).items
    if (a?.value !== b?.value)
      this.#violations.push(`a batch is not atomic: read ${a?.value} and ${b?.value}`)
  }

  #recordChange({ value, revision }: Change): void {
    if (value === null) return
    const first = this.#revisions.get(value) ?? revision
    if (first !== revision)
      this.#violations.push(`${value} was written twice, at revisions ${first} and ${revision}`)
    this.#revisions.set(value, first)
    this.#changed.add(revision)
  }

  async #repeat({ clock, random }: User, work: () => Promise<void>): Promise<void> {
    for (; !this.#isStopped; await clock.sleep(random.unit() * this.#options.pauseMs))
      await this.#attempt(work)
  }

  async #attempt(work: () => Promise<void>): Promise<void> {
    try {
      await work()
      this.counts.answered++
    } catch (error) {
      if (faultCode(error) === 'control/unavailable') this.counts.unavailable++
      else if (faultCode(error) !== 'control/too-old') throw error
    }
  }
}

/** Returns how old the result of a read with this consistency may be. */
function allowedAgeMs(read: ReadConsistency): number {
  if (typeof read === 'object') return read.staleMs
  return read === 'any' ? Number.POSITIVE_INFINITY : 0
}
