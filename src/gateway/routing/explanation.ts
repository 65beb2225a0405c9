/**
 * Collects the routing steps of one request for the `X-Drover-Explain` response header. Steps identify
 * members by name, never by address.
 */
const CHARACTERS_MAX = 2_000

export class Explanation {
  /** A set, because the calls of a batch repeat the same steps. */
  readonly #steps = new Set<string>()

  readonly add = (step: string): void => void this.#steps.add(step)

  text(): string {
    const all = [...this.#steps].join('; ') || 'served by the gateway'
    return all.slice(0, CHARACTERS_MAX).replace(/[^ -~]/g, '?')
  }
}
