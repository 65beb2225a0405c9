/**
 * Reports a chain that no longer has a block that was served as finalized. No replica leaves its finalized block while it
 * runs, so the chain is checked only after the gateway has restarted, or has lost all replicas that had its head. The
 * head does not wait for the result.
 */
import { type BlockHash, type BlockRef, sameBlock } from '#ethereum/chain/block/block-ref.ts'
import type { DecidedHead } from '#ethereum/chain/block/decided-head.ts'
import type { Logger } from '#base/io/logger.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'

/** The block may be older than any that the replicas and the nodes keep. */
const ATTEMPTS_MAX = 8

export interface FinalityCheckDeps {
  readonly log: Logger
  /**
   * Reads a block hash on the chain of `at` from the replica at `address`, or else from a node. Resolves to undefined
   * if it is not returned in time.
   */
  readonly hashAt: (address: string, at: DecidedHead, number: number) => Promise<BlockHash | undefined>
}

export class FinalityCheck {
  readonly #deps: FinalityCheckDeps
  #expected: { readonly block: BlockRef; readonly attempts: number } | undefined

  constructor(deps: FinalityCheckDeps) {
    this.#deps = deps
  }

  /** Has the next finalized block checked against that of a head which was served. */
  expect(served: DecidedHead | undefined): void {
    if (served && served.finalized.number > 0) this.#expected ??= { block: served.finalized, attempts: 0 }
  }

  /** Call it with each new head, and with a replica that has it. */
  check(head: DecidedHead, holder: string | undefined): void {
    const { block, attempts = 0 } = this.#expected ?? {}
    if (block === undefined || holder === undefined || sameBlock(block, head.finalized)) return
    this.#expected = undefined
    const { hashAt, log } = this.#deps
    void hashAt(holder, head, block.number).then((hash) => {
      if (hash === undefined && attempts + 1 < ATTEMPTS_MAX)
        this.#expected = { block, attempts: attempts + 1 }
      if (hash === undefined || hash === block.hash) return
      log.error('the chain no longer has a block that was served as finalized', {
        code: 'gateway/finality-reverted' satisfies FaultCode,
        block: block.number,
        served: block.hash,
        found: hash,
      })
    })
  }
}
