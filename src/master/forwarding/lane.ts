/**
 * Admits one kind of forwarded calls, reads or transactions. A lane never holds all places of users at the execution client,
 * so slow reads cannot keep out a transaction. Each user has a share of the lane's places, and waiting users take turns.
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
