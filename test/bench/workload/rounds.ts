/** Interleaved measurement: subjects take turns within each round, and are compared round by round. */
import { median } from '#test/bench/load.ts'

/**
 * Gives each subject one turn, and returns the results in the order of `subjects`. The first turn moves on by
 * one subject with each round, so that none always follows the same other.
 */
export async function takeTurns<S, R>(
  round: number,
  subjects: readonly S[],
  turn: (subject: S) => Promise<R>,
): Promise<R[]> {
  const results: R[] = []
  for (let step = 0; step < subjects.length; step++) {
    const index = (round + step) % subjects.length
    results[index] = await turn(subjects[index] as S)
  }
  return results
}

export interface Ratio {
  /** The median of the rounds' ratios. */
  readonly ratio: number
  /** The lowest and highest of them. */
  readonly range: string
}

/** Divides each round's figure by the baseline's figure of the same round. */
export function ratioOf(figures: readonly number[], baseline: readonly number[]): Ratio {
  const ratios = figures.map((figure, round) => figure / (baseline[round] as number))
  return {
    ratio: median(ratios),
    range: `${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)}`,
  }
}
