/** Tracks, for each part of the chain, since when no replica has had it at the served head. */
import { covers, type NeededPart } from '#chain/part.ts'
import type { Entry } from './machine/streams.ts'

export class Outages {
  readonly #sinceMs = { headers: Infinity, state: Infinity, index: Infinity }

  /** Call it whenever the holders of the served head change. */
  update(holders: readonly Entry[], nowMs: number): void {
    for (const part of ['headers', 'state', 'index'] as const) {
      const isHeld = holders.some(([, { holds }]) => covers(holds, part))
      this.#sinceMs[part] = isHeld ? Infinity : Math.min(this.#sinceMs[part], nowMs)
    }
  }

  /** Returns when the outage of a part began, or Infinity if there is none. Two partial replicas can serve `all`. */
  sinceMs(part: NeededPart): number {
    return part === 'all' ? Math.min(this.#sinceMs.state, this.#sinceMs.index) : this.#sinceMs[part]
  }
}
