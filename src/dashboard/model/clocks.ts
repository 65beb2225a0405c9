/**
 * Clock offset estimation: converts the timestamps of other machines to the dashboard's clock.
 *
 * The offset of a writer is the smallest difference between arrival time and write time among its recent
 * records. Clock skew therefore distorts a delay by at most the latency of the fastest record.
 */
const RECORDS_KEPT = 32

export interface Clocks {
  /**
   * Updates the writer's offset with one record.
   *
   * @param writtenAtMs when the record was written, by the writer's clock; 0 if unknown
   * @param receivedAtMs when the record arrived, by the local clock
   * @returns a function that converts the writer's times to local times. It maps 0 (unknown) to
   *   `receivedAtMs`.
   */
  of(writer: string, writtenAtMs: number, heardAtMs: number): (theirMs: number) => number
}

export function createClocks(): Clocks {
  const apart = new Map<string, readonly number[]>()
  return {
    of(writer, writtenAtMs, heardAtMs) {
      if (writtenAtMs === 0) return () => heardAtMs
      const kept = [...(apart.get(writer) ?? []), heardAtMs - writtenAtMs].slice(-RECORDS_KEPT)
      apart.set(writer, kept)
      const least = Math.min(...kept)
      return (theirMs) => (theirMs === 0 ? heardAtMs : theirMs + least)
    },
  }
}
