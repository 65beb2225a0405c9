/**
 * Advances a simulation in the background while a test awaits its promises. Each macrotask runs one turn,
 * until the test calls `stop`.
 */
import type { World } from '#sim/world/world.ts'

export function pump({ scheduler }: World): { stop(): void } {
  let isOver = false
  const next = (): void => {
    if (isOver) return
    scheduler.turn(Number.POSITIVE_INFINITY)
    setImmediate(next)
  }
  setImmediate(next)
  return {
    stop() {
      isOver = true
    },
  }
}
