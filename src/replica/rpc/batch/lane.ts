/**
 * A lane for work that takes more than one turn. It limits how many bodies run and how many wait, and refuses
 * the rest. Without it, many long bodies would each advance a little and hold their partial results, and none
 * would finish. A small request would wait for one turn of each.
 */
import { type ClientKey, Room } from '#lib/fairness/room.ts'

export interface Lane {
  /**
   * False at once if too many wait, or later if the signal is aborted. An admitted caller must call `leave`.
   */
  enter(signal: AbortSignal, client?: ClientKey): Promise<boolean> | boolean
  leave(): void
  /** Counts a body that has outlasted a turn, until the returned function is called. */
  countLong(): () => void
  /**
   * Long bodies take all places, so a new batch gets no first turn. Batches that wait only for that reason do not
   * count. Otherwise, after one pause of the thread, they would keep each other waiting for as long as they come.
   */
  isBusy(): boolean
  /** Further work of this client is refused. */
  isFull(client: ClientKey): boolean
}

export function createLane(limits: { readonly runningMax: number; readonly waitingMax: number }): Lane {
  const waiting = new Set<(entered: boolean) => void>()
  const room = new Room(limits.waitingMax)
  let running = 0
  let long = 0
  return {
    countLong() {
      long++
      return () => void long--
    },
    isBusy: () => long >= limits.runningMax,
    isFull: (client) => !room.admits(client),
    enter(signal, client) {
      if (running < limits.runningMax) {
        running++
        return true
      }
      if (!room.admits(client) || signal.aborted) return false
      const { promise, resolve } = Promise.withResolvers<boolean>()
      const gone = (): void => {
        waiting.delete(settle)
        settle(false)
      }
      const settle = (entered: boolean): void => {
        signal.removeEventListener('abort', gone)
        room.leave(client)
        resolve(entered)
      }
      room.enter(client)
      waiting.add(settle)
      signal.addEventListener('abort', gone, { once: true })
      return promise
    },
    leave() {
      const [next] = waiting
      if (next === undefined) {
        running--
        return
      }
      waiting.delete(next) // its place passes on: `running` stays
      next(true)
    },
  }
}
