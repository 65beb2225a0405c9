/** Parts of blocks that were read, the newest ones within a limit. A reorganisation needs most of them again. */
export class KeptParts {
  readonly #charactersMax: number
  readonly #texts = new Map<string, string>()
  #characters = 0

  constructor(charactersMax: number) {
    this.#charactersMax = charactersMax
  }

  get(key: string): string | undefined {
    return this.#texts.get(key)
  }

  /** The newest text is kept even if it is longer than the limit: an event waits for it. */
  keep(key: string, text: string): void {
    this.#drop(key)
    this.#texts.set(key, text)
    this.#characters += text.length
    for (const oldest of this.#texts.keys()) {
      if (this.#characters <= this.#charactersMax || oldest === key) break
      this.#drop(oldest)
    }
  }

  #drop(key: string): void {
    this.#characters -= this.#texts.get(key)?.length ?? 0
    this.#texts.delete(key)
  }
}
