/**
 * Recent changes of the control store, for watches. They are kept in memory only, so after a restart the
 * history begins at the snapshot.
 */
import type { Change } from '#control/control.ts'

/** Change history kept for watches; one that is further behind fails with `control/too-old`. */
const BYTES_MAX = 1024 * 1024
const CHANGE_BYTES = 64

export class History {
  #changes: Change[] = []
  #bytes = 0
  /** All changes after this revision are retained. */
  #floor: number

  constructor(revision: number) {
    this.#floor = revision
  }

  add(change: Change): void {
    this.#changes.push(change)
    this.#bytes += bytesOf(change)
    if (this.#bytes <= BYTES_MAX) return
    let dropped = 0
    // Drop a quarter at a time, because each trim copies the whole array.
    while (this.#bytes > 0.75 * BYTES_MAX) {
      const oldest = this.#changes[dropped++] as Change
      this.#bytes -= bytesOf(oldest)
      this.#floor = oldest.revision
    }
    this.#changes = this.#changes.slice(dropped)
  }

  /**
   * Returns the changes under `prefix` after revision `after`, or undefined if some may have been dropped.
   */
  since(after: number, prefix: string): Change[] | undefined {
    if (after < this.#floor) return undefined
    const first = this.#changes.findLastIndex(({ revision }) => revision <= after) + 1
    return this.#changes.slice(first).filter(({ key }) => key.startsWith(prefix))
  }
}

function bytesOf({ key, value }: Change): number {
  return CHANGE_BYTES + key.length + (value?.length ?? 0)
}
