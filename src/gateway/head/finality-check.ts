/**
 * Reports a chain that no longer has a block that was served as finalized. No replica leaves its finalized block while it
 * runs, so the chain is checked only after the gateway has restarted, or has lost all replicas that had its head. The
 * head does not wait for the result: the replicas and the nodes are all on the new chain then, so no other head could be served.
 */
import { type BlockHash, type BlockRef, sameBlock } from '#ethereum/chain/block/block-ref.ts'
import type { DecidedHead } from '#ethereum/chain/block/decided-head.ts'
import type { GatewayConditions } from '#gateway/metrics.ts'

/**
 * The number of attempts to read the block's hash. It is limited because the replicas and the nodes may all
 * have pruned that block.
 */
const ATTEMPTS_MAX = 8

export interface FinalityCheckDeps {
  readonly conditions: GatewayConditions
  /**
   * Reads a block hash on the chain of `at` from the replica at `address`, or else from a node. Resolves to undefined
   * if it is not returned in time.
   */
  readonly hashAt: (address: string, at: DecidedHead, number: number) => Promise<BlockHash | undefined>
}

export class FinalityCheck {
  readonly #deps: FinalityCheckDeps
  /** The finalized block that is still to be checked, and the number of failed attempts. */
  #expected: { readonly block: BlockRef; readonly attempts: number } | undefined

  constructor(deps: FinalityCheckDeps) {
    this.#deps = deps
  }

  /** Schedules a check that the chain still has the finalized block of a head that was served. */
  expect(served: DecidedHead | undefined): void {
    if (served && served.finalized.number > 0) this.#expected ??= { block: served.finalized, attempts: 0 }
  }

  /**
   * Runs the scheduled check, if there is one, once the finalized block has changed. Call it with each new
   * head.
   *
   * @param holder the address of a replica that has this head
   */
  check(head: DecidedHead, holder: string | undefined): void {
    const { block, attempts = 0 } = this.#expected ?? {}
    if (block === undefined || holder === undefined || sameBlock(block, head.finalized)) return

    this.#expected = undefined
    const { hashAt, conditions } = this.#deps
    void hashAt(holder, head, block.number).then((hash) => {
      if (hash === undefined) {
        // Try again at a later head.
        if (attempts + 1 < ATTEMPTS_MAX) this.#expected = { block, attempts: attempts + 1 }
        return
      }
      if (hash === block.hash) return

      // Leave the condition active until a restart, because no later block corrects what callers have read.
      conditions.set('gateway/finality-reverted', true, {
        block: block.number,
        served: block.hash,
        found: hash,
      })
    })
  }
}
