/**
 * Clock offset estimation: converts the timestamps in the members' reports to the dashboard's clock.
 *
 * The offset of a *writer*, the member that made a report, is the smallest difference between arrival time
 * and write time among its recent reports. Clock skew therefore distorts a delay by at most the latency of
 * the fastest report.
 */
import { LRUCache } from 'lru-cache'

const REPORTS_KEPT = 32
/** Maximum number of writers. Above it, the one that has been silent longest is forgotten. */
const WRITERS_MAX = 64

export interface ClockOffsets {
  /**
   * Updates the writer's offset with one report.
   *
   * @param writtenAtMs when the report was written, by the writer's clock; 0 if unknown
   * @param receivedAtMs when the report arrived, by the local clock
   * @returns a function that converts the writer's times to local times. It maps 0 (unknown) to
   *   `receivedAtMs`.
   */
  of(writer: string, writtenAtMs: number, receivedAtMs: number): (theirMs: number) => number
}

export function createClockOffsets(): ClockOffsets {
  const offsets = new LRUCache<string, readonly number[]>({ max: WRITERS_MAX })
  return {
    of(writer, writtenAtMs, receivedAtMs) {
      if (writtenAtMs === 0) return () => receivedAtMs

      const kept = [...(offsets.get(writer) ?? []), receivedAtMs - writtenAtMs].slice(-REPORTS_KEPT)
      offsets.set(writer, kept)
      const least = Math.min(...kept)
      return (theirMs) => (theirMs === 0 ? receivedAtMs : theirMs + least)
    },
  }
}
