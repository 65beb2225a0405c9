/**
 * Simulated `Clock` of one process incarnation. Its rate and its wall time may deviate from the simulation's
 * global time.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Incarnation } from './incarnation.ts'
import type { World } from './world.ts'

const EPOCH_MS = 1_700_000_000_000

export function createSimClock(incarnation: Incarnation, world: World): Clock {
  // The clock stays monotonic when its rate changes.
  let seenMs = world.scheduler.nowMs()
  let ownMs = seenMs
  const nowMs = (): number => {
    const worldMs = world.scheduler.nowMs()
    ownMs += (worldMs - seenMs) * incarnation.clockSkew().rate
    seenMs = worldMs
    return ownMs
  }
  const after: Clock['after'] = (delayMs, callback) => {
    let armed = true
    incarnation.timerArmed(1)
    const disarm = (): void => {
      if (armed) incarnation.timerArmed(-1)
      armed = false
    }
    const { rate } = incarnation.clockSkew()
    const scheduled = incarnation.after(Math.max(0, delayMs) / rate, () => {
      disarm()
      callback()
    })
    return {
      cancel() {
        disarm()
        scheduled.cancel()
      },
    }
  }
  return {
    nowMs,
    wallMs: () => EPOCH_MS + world.scheduler.nowMs() + incarnation.clockSkew().wallOffsetMs,
    after,
    sleep(delayMs, signal) {
      const { promise, resolve, reject } = Promise.withResolvers<void>()
      if (signal?.aborted === true) {
        reject(signal.reason)
        return promise
      }
      const onAbort = (): void => {
        timer.cancel()
        reject(signal?.reason)
      }
      const timer = after(delayMs, () => {
        signal?.removeEventListener('abort', onAbort)
        resolve()
      })
      signal?.addEventListener('abort', onAbort, { once: true })
      return promise
    },
  }
}
