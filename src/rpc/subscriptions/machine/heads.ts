/** Matcher for `newHeads` subscriptions: every consumer receives every header. */
import type { Audience } from './lane.ts'

export function createHeaders(): Audience<unknown> {
  const all = new Set<string>()
  return {
    add: (id) => void all.add(id),
    delete: (id) => void all.delete(id),
    tell: (_event, json, isDue) => [{ ids: [...all].filter(isDue), result: json }],
  }
}
