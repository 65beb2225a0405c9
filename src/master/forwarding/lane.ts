/**
 * Fair concurrency limiter for one class of forwarded calls: reads or transactions. One class never holds all
 * the permits for forwarded calls, so slow reads cannot starve a transaction. Each caller gets a share of the
 * permits, and queued callers are served round-robin.
 */
import { ClientQueue } from '#lib/fairness/client-queue.ts'
import { type ClientKey, Room } from '#lib/fairness/room.ts'
import { masterLimits } from '#master/limits.ts'

/** Forwarded reads, or transactions, in flight. Below USERS_IN_FLIGHT_MAX, so neither starves the other. */
const FORWARDS_IN_FLIGHT_MAX = 20

export class Lane {
  readonly #admitted = new Room(masterLimits.forwardRequestsMax.value)
  readonly #running = new Room(FORWARDS_IN_FLIGHT_MAX)
  readonly #queue = new ClientQueue<() => void>()

  admits(user: ClientKey): boolean {
    return this.#admitted.admits(user)
  }

  async enter(user: ClientKey): Promise<void> {
    this.#admitted.enter(user)
    if (this.#running.admits(user)) return this.#running.enter(user)
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#queue.add(user, () => {
      this.#running.enter(user)
      resolve()
    })
    await promise
  }

  leave(user: ClientKey): void {
    this.#admitted.leave(user)
    this.#running.leave(user)
    const hasShare = (next: ClientKey): boolean => this.#running.admits(next)
    for (let start = this.#queue.take(hasShare); start; start = this.#queue.take(hasShare)) start()
  }
}
