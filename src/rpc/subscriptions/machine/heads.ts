/** Matcher for `newHeads` subscriptions: every consumer receives every header. */
import type { Matcher } from './event-queue.ts'

export function createHeaderMatcher(): Matcher<unknown> {
  const all = new Set<string>()
  return {
    add: (id) => void all.add(id),
    delete: (id) => void all.delete(id),
    match: (_event, json, isDue) => [{ ids: [...all].filter(isDue), result: json }],
  }
}
