/**
 * The heads that the client has announced. A busy master goes straight to the newest one. It still names the others
 * on its way, because subscribers get the headers and receipts of heads only.
 */

/** Announced heads queued for a busy master. The oldest get no head event of their own. */
const ANNOUNCED_MAX = 256

export class AnnouncedHeads {
  readonly #hashes = new Set<string>()

  add(hash: string): void {
    this.#hashes.add(hash)
    if (this.#hashes.size > ANNOUNCED_MAX) this.#hashes.delete(this.#hashes.values().next().value as string)
  }

  /** True once for an announcement: a block that returns with its branch is no head again. */
  take(hash: string): boolean {
    return this.#hashes.delete(hash)
  }
}
