/** Limits how many requests are answered at once, how many wait, and how many bytes their bodies hold. A request over a limit is refused. */
import type { Asker } from '#link/requests.ts'
import type { Clock } from '#ports/clock.ts'
import { gatewayLimits } from '#roles/gateway/limits.ts'

/** Bodies of all requests that were let in. */
const BODY_BYTES_MAX = gatewayLimits.bodiesBytesMax.value

export interface Admission {
  /** True when the request's turn has come. False if there is no room, or if its asker leaves or its time ends before. */
  enter(request: Admitted): boolean | Promise<boolean>
  /** Call it once for each request that has entered. */
  leave(request: Admitted): void
  inFlight(): number
  queued(): number
}

export interface Admitted {
  readonly bodyBytes: number
  readonly untilMs: number
  readonly asker: Asker
}

export function createAdmission(
  limits: { readonly inFlightMax: number; readonly queuedMax: number },
  clock: Clock,
): Admission {
  const queue = new Set<() => void>()
  let running = 0
  let bytes = 0

  const leave = ({ bodyBytes }: Admitted): void => {
    bytes -= bodyBytes
    const next = queue.size === 0 ? undefined : queue.values().next().value
    if (next === undefined) {
      running--
      return
    }
    queue.delete(next) // its place passes on: `running` stays
    next()
  }

  /** True when the turn has come, and false when the request does not wait any more. */
  const turn = async ({ bodyBytes, untilMs, asker: { signal } }: Admitted): Promise<boolean> => {
    const { promise, resolve } = Promise.withResolvers<boolean>()
    const start = (): void => resolve(true)
    const stop = (): void => {
      if (!queue.delete(start)) return
      bytes -= bodyBytes
      resolve(false)
    }
    queue.add(start)
    const timer = clock.after(untilMs - clock.nowMs(), stop)
    signal.addEventListener('abort', stop)
    if (signal.aborted) stop()
    try {
      return await promise
    } finally {
      timer.cancel()
      signal.removeEventListener('abort', stop)
    }
  }

  return {
    inFlight: () => running,
    queued: () => queue.size,
    leave,
    enter(request) {
      if (bytes + request.bodyBytes > BODY_BYTES_MAX) return false
      if (running >= limits.inFlightMax && queue.size >= limits.queuedMax) return false
      bytes += request.bodyBytes
      if (running >= limits.inFlightMax) return turn(request)
      running++
      return true
    },
  }
}
