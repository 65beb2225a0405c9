/**
 * The route of one request, for the header `X-Drover-Explain`. Steps name members and never their addresses.
 */
const CHARACTERS_MAX = 2_000

export class Explanation {
  /** The calls of a batch repeat their steps. */
  readonly #steps = new Set<string>()

  readonly add = (step: string): void => void this.#steps.add(step)

  text(): string {
    const all = [...this.#steps].join('; ') || 'answered by the gateway'
    return all.slice(0, CHARACTERS_MAX).replace(/[^ -~]/g, '?')
  }
}
