/**
 * Resumable work that measures itself, so that code without a clock can run in time slices. Costs are counted in *units* of
 * about one lookup in a map.
 */

/** Work that returns a `T`. It can be paused at each yield, which reports the units since the previous one. */
export type Work<T = void> = Generator<number, T, void>

/** The units after which work returns to its driver, which pauses if its time is up. They take 0.2 to a few milliseconds. */
export const SLICE_UNITS = 50_000
/** The cost of parsing or encoding one log. */
export const LOG_UNITS = 50

/** Returns the cost of scanning or copying a text. */
export function unitsOfText(characters: number): number {
  return Math.ceil(characters / 64)
}
