/**
 * Size-limited cache of the most recently read headers and receipts, as JSON text. A reorg needs most of them
 * again.
 */
export class BlockPartCache {
  readonly #charactersMax: number
  readonly #texts = new Map<string, string>()
  #characters = 0

  constructor(charactersMax: number) {
    this.#charactersMax = charactersMax
  }

  get(key: string): string | undefined {
    return this.#texts.get(key)
  }

  /**
   * Inserts a text and evicts the oldest ones. The new text stays even if it exceeds the limit, because an
   * event is waiting for it.
   */
  set(key: string, text: string): void {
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
