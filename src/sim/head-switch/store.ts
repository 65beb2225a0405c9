/**
 * In-memory linearizable control store for head records, far cheaper than simulated Raft members. For a
 * partitioned process it drops requests and responses, and executes some writes long after the caller has
 * timed out.
 */
import type { GroupStore } from '#gateway/group/store.ts'
import { Fault } from '#lib/fault.ts'
import type { Prng } from '#lib/prng.ts'
import type { Item } from '#control/control.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import type { World } from '#sim/world/world.ts'

const TIMEOUT_MS = 100

export class SimStore {
  /** Names of the processes that are partitioned from the store. */
  readonly partitioned = new Set<string>()
  delayMsMax = 2
  readonly #items = new Map<string, Item>()
  readonly #world: World
  readonly #random: Prng
  #revision = 0

  constructor(world: World) {
    this.#world = world
    this.#random = world.random.child('store')
  }

  client(incarnation: Incarnation): GroupStore {
    const items = this.#items
    return {
      list: (prefix) =>
        this.#call(incarnation, () => ({
          revision: this.#revision,
          items: [...items.values()].filter(({ key }) => key.startsWith(prefix)),
        })),
      write: (puts, guards = []) =>
        this.#call(incarnation, () => {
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
    if (this.partitioned.has(incarnation.name)) {
      if (random.chance(0.5)) this.#world.scheduler.after(random.unit() * 3 * TIMEOUT_MS, undefined, work)
      incarnation.after(TIMEOUT_MS, () =>
        reject(new Fault('control/unavailable', 'request to the simulated control store timed out')),
      )
    } else
      this.#world.scheduler.after(random.unit() * this.delayMsMax, undefined, () => {
        const result = work()
        incarnation.after(random.unit() * this.delayMsMax, () => resolve(result))
      })
    return promise
  }
}
