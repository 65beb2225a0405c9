/**
 * A lane for work that takes more than one turn: so many go on side by side, so many wait, and more are refused. Without it a crowd of long
 * bodies all go on a little, none ends, each holds what it has made so far, and a small request waits for a turn of every one.
 */
import { type ClientKey, Room } from '#kernel/client/room.ts'

export interface Lane {
  /** False, at once, where too many wait; and where the signal is aborted meanwhile. Who was let in leaves. */
  enter(signal: AbortSignal, client?: ClientKey): Promise<boolean> | boolean
  leave(): void
  /** New work waits, or is refused. */
  isBusy(): boolean
  /** Further work of this client is refused. */
  isFull(client: ClientKey): boolean
}

export function createLane(limits: { readonly runningMax: number; readonly waitingMax: number }): Lane {
  const waiting = new Set<(entered: boolean) => void>()
  const room = new Room(limits.waitingMax)
  let running = 0
  return {
    isBusy: () => running >= limits.runningMax,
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
