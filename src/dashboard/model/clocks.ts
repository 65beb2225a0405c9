/**
 * Turns the times of other machines into the dashboard's. The record that came fastest shows how far their clocks are apart, so a wrong
 * clock distorts no delay by more than the fastest record took.
 */
const RECORDS_KEPT = 32

export interface Clocks {
  /**
   * @param writtenAtMs of a record, by its writer's clock; 0 if unknown
   * @param heardAtMs of the same record, by ours
   * @returns a function from this writer's times to local times. An unknown time becomes `heardAtMs`.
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
