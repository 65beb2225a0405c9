/** The newest changes, for watches. They are in memory only: after a start they begin at the snapshot. */
import type { Change } from '#control/control.ts'

/** Change history kept for watches; one that is further behind fails with `control/too-old`. */
const BYTES_MAX = 1024 * 1024
const CHANGE_BYTES = 64

export class History {
  #changes: Change[] = []
  #bytes = 0
  /** All changes above this revision are here. */
  #floor: number

  constructor(revision: number) {
    this.#floor = revision
  }

  add(change: Change): void {
    this.#changes.push(change)
    this.#bytes += bytesOf(change)
    if (this.#bytes <= BYTES_MAX) return
    let dropped = 0
    // A quarter at once, because each cut moves the whole list.
    while (this.#bytes > 0.75 * BYTES_MAX) {
      const oldest = this.#changes[dropped++] as Change
      this.#bytes -= bytesOf(oldest)
      this.#floor = oldest.revision
    }
    this.#changes = this.#changes.slice(dropped)
  }

  /** Undefined if some of them are gone. */
  since(after: number, prefix: string): Change[] | undefined {
    if (after < this.#floor) return undefined
    const first = this.#changes.findLastIndex(({ revision }) => revision <= after) + 1
    return this.#changes.slice(first).filter(({ key }) => key.startsWith(prefix))
  }
}

function bytesOf({ key, value }: Change): number {
  return CHANGE_BYTES + key.length + (value?.length ?? 0)
}
