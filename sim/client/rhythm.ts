/** How often the simulated chain makes a block, and how its timestamps advance. */

export interface Rhythm {
  readonly blockMs: number
  /**
   * True if timestamps follow the clock, so that the blocks of one second share one. Otherwise each block's is at
   * least a second after its parent's, as Ethereum's rules demand.
   */
  readonly sharesTimestamps?: boolean | undefined
}

/** The values of `--rhythm`. */
export const RHYTHMS = {
  base: { blockMs: 200, sharesTimestamps: true },
  bsc: { blockMs: 450, sharesTimestamps: true },
} as const satisfies Record<string, Rhythm>
export type RhythmName = keyof typeof RHYTHMS

/** Returns the seconds from the timestamp of the genesis block to that of block `number`. */
export function secondsUntil(number: number, { blockMs, sharesTimestamps }: Rhythm): number {
  if (sharesTimestamps) return Math.floor((number * blockMs) / 1_000)
  return number * Math.max(1, Math.round(blockMs / 1_000))
}
