/**
 * Commits a verified block to the master's store after its frame has been handed over for publishing. The
 * commit writes thousands of pages and syncs them, and no reader of the feed needs to wait for that.
 *
 * At most one block is uncommitted. It is committed after a short delay, or earlier if a request needs the
 * store. A commit that fails keeps the block, and the next such request repeats it and fails with its error. No
 * block is therefore executed while its parent is missing from the store.
 */
import { type BlockRef, describeBlock } from '#chain/block/block-ref.ts'
import { assert } from '#lib/assert.ts'
import { messageOf } from '#lib/fault.ts'
import type { Clock, Timer } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'

/**
 * Long enough for a frame to reach the gateways. Where they share a machine with the master, an earlier commit
 * would take a core from them, and the feed's sync would queue behind the store's.
 */
export const COMMIT_DELAY_MS = 50

export class DeferredCommit {
  readonly #deps: { readonly clock: Clock; readonly log: Logger }
  #pending: { readonly block: BlockRef; readonly commit: () => void; readonly timer: Timer } | undefined

  constructor(deps: { readonly clock: Clock; readonly log: Logger }) {
    this.#deps = deps
  }

  /** Returns the block that is verified but not in the store yet. Its parent is the store's head. */
  block(): BlockRef | undefined {
    return this.#pending?.block
  }

  /** @param commit must have no effect if it throws */
  schedule(block: BlockRef, commit: () => void): void {
    assert(this.#pending === undefined, 'a block is executed only after its parent was committed')
    this.#pending = { block, commit, timer: this.#deps.clock.after(COMMIT_DELAY_MS, () => this.tryFlush()) }
  }

  /** Commits the uncommitted block, if there is one. @throws the errors of its commit */
  flush(): void {
    this.#pending?.timer.cancel()
    this.#pending?.commit()
    this.#pending = undefined
  }

  /** Works like `flush`, but only logs a failure, because no request is waiting for the result. */
  tryFlush(): void {
    const block = this.block()
    if (block === undefined) return
    try {
      this.flush()
    } catch (error) {
      const fields = { block: describeBlock(block), reason: messageOf(error) }
      this.#deps.log.warn('cannot commit verified block to the store; retrying before the next one', fields)
    }
  }

  /** Forgets the uncommitted block, which undoes it. */
  discard(): void {
    this.#pending?.timer.cancel()
    this.#pending = undefined
  }
}
