/**
 * In-memory linearizable control store for head records, far cheaper than simulated Raft members. For a
 * partitioned process it drops requests and responses, and executes some writes long after the caller has
 * timed out.
 */
import type { GroupStore } from '#gateway/group/store.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { Item } from '#cluster/control/control.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import type { World } from '#sim/world/world.ts'

const TIMEOUT_MS = 100

export class SimStore {
  /** Names of the processes that are partitioned from the store. */
  readonly partitioned = new Set<string>()
  /** Names of the processes that find another store at this one's address. */
  readonly replaced = new Set<string>()
  /** Range of the delay of a request, and of a response. */
  delayMsMin = 0
  delayMsMax = 2
  /** Until this time the store has no leader, and holds all requests. */
  electsUntilMs = 0
  isCompacted = true
  /** True while reads succeed and writes fail. */
  rejectsWrites = false
  readonly #items = new Map<string, Item>()
  readonly #world: World
  readonly #random: Prng
  #revision = 0

  constructor(world: World) {
    this.#world = world
    this.#random = world.random.child('store')
  }

  /** Removes every item, as if the store had been recreated. */
  clear(): void {
    this.#items.clear()
  }

  client(incarnation: Incarnation): GroupStore {
    const items = this.#items
    return {
      isCompacted: () => this.isCompacted,
      list: (prefix) =>
        this.#call(incarnation, () => ({
          revision: this.#revision,
          items: [...items.values()].filter(({ key }) => key.startsWith(prefix)),
        })),
      write: (puts, guards = []) =>
        this.rejectsWrites
          ? Promise.reject(new Fault('control/unavailable', 'the simulated control store rejects writes'))
          : this.#call(incarnation, () => {
              if (guards.some(({ key, revision }) => (items.get(key)?.revision ?? 0) !== revision))
                return { kind: 'conflict' }
              const revision = ++this.#revision
              for (const { key, value } of puts) {
                if (this.#world.isVerbose) this.#world.trace.line(incarnation.name, `writes ${key} ${value}`)
                if (value === null) items.delete(key)
                else items.set(key, { key, value, revision })
              }
              return { kind: 'done', revision }
            }),
    }
  }

  #call<const T>(incarnation: Incarnation, work: () => T): Promise<T> {
    const random = this.#random
    const { promise, resolve, reject } = Promise.withResolvers<T>()
    const { scheduler } = this.#world
    const delayMs = (): number => this.delayMsMin + random.unit() * (this.delayMsMax - this.delayMsMin)
    if (this.replaced.has(incarnation.name))
      incarnation.after(delayMs(), () => reject(new Fault('handshake/cluster', 'another cluster')))
    else if (this.partitioned.has(incarnation.name)) {
      if (random.chance(0.5)) scheduler.after(random.unit() * 3 * TIMEOUT_MS, undefined, work)
      incarnation.after(TIMEOUT_MS, () =>
        reject(new Fault('control/unavailable', 'request to the simulated control store timed out')),
      )
    } else
      scheduler.after(Math.max(0, this.electsUntilMs - scheduler.nowMs()) + delayMs(), undefined, () => {
        const result = work()
        incarnation.after(delayMs(), () => resolve(result))
      })
    return promise
  }
}
