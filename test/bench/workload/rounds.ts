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

/** Repeats rounds that something has disturbed, a limited number of times in a whole run. */
export class RoundRepeater {
  /** The disturbed rounds that were repeated, and those that had to be kept. */
  readonly counts = { repeated: 0, kept: 0 }
  readonly #repeatsMax: number
  readonly #disturbances: () => number

  /** @param disturbances reads a counter that does not change during a good round */
  constructor(repeatsMax: number, disturbances: () => number) {
    this.#repeatsMax = repeatsMax
    this.#disturbances = disturbances
  }

  /** Runs `prepare` and then `round`, until a round is undisturbed or no repeat is left. */
  async run<R>(prepare: () => Promise<void> | undefined, round: () => Promise<R>): Promise<R> {
    for (;;) {
      await prepare()
      const before = this.#disturbances()
      const result = await round()
      if (this.#disturbances() === before) return result

      if (this.counts.repeated === this.#repeatsMax) {
        this.counts.kept++
        return result
      }
      this.counts.repeated++
    }
  }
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
