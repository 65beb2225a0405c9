/**
 * Tracks the deadlines of many requests with a single timer, since nearly all requests finish long before
 * theirs.
 */
import type { TransientMap } from '#base/lib/transient-map.ts'
import type { Clock, Timer } from '#base/io/clock.ts'

export interface Deadlines {
  /** Arms the timer for `dueMs` unless it already fires earlier. Call it for each new request. */
  schedule(dueMs: number): void
  close(): void
}

/**
 * Calls `onDue` for each entry of `requests` whose `dueMs` has passed.
 *
 * @param onDue must delete the request or assign it a later `dueMs`
 */
export function watchDeadlines<Entry extends { readonly dueMs: number }>(
  requests: TransientMap<number, Entry>,
  clock: Clock,
  onDue: (id: number, request: Entry) => void,
): Deadlines {
  let armedMs = Infinity
  let timer: Timer | undefined

  const schedule = (dueMs: number): void => {
    if (dueMs >= armedMs) return
    timer?.cancel()
    armedMs = dueMs
    timer = clock.after(dueMs - clock.nowMs(), sweep)
  }

  const sweep = (): void => {
    armedMs = Infinity
    const nowMs = clock.nowMs()
    let nextMs = Infinity
    for (const id of requests.keys()) {
      const request = requests.get(id)
      if (request !== undefined && request.dueMs <= nowMs) onDue(id, request)
      nextMs = Math.min(nextMs, requests.get(id)?.dueMs ?? Infinity)
    }
    schedule(nextMs)
  }

  return { schedule, close: () => timer?.cancel() }
}
