/**
 * Checks that a subscriber has received each log of the canonical chain exactly once, and the removal of every other log
 * that it has received. Each transaction of the chain emits one log.
 */
import { transactionsOf } from '#test/chaos/hosts/chain.ts'
import type { BuiltBlock } from '#test/e2e/geth/devnet.ts'

export interface Log {
  readonly blockNumber: string
  readonly blockHash: string
  readonly logIndex: string
  readonly removed: boolean
}

export class LogChecker {
  /** The highest block of which a log has arrived. */
  height = 0
  /** The block number of each log that has been neither removed nor checked. */
  readonly #held = new Map<string, number>()
  readonly #problems: string[] = []
  /** The next block to check. */
  #next: number | undefined

  take({ blockNumber, blockHash, logIndex, removed }: Log): void {
    const number = Number(blockNumber)
    const key = keyOf(blockHash, Number(logIndex))
    this.#next ??= number
    this.height = Math.max(this.height, number)
    if (removed) return void this.#held.delete(key)
    if (this.#held.has(key)) this.#problems.push(`got ${key} twice`)
    this.#held.set(key, number)
  }

  /** Checks and forgets the logs that are at least `depth` blocks older than the newest. */
  check(canonical: readonly Pick<BuiltBlock, 'number' | 'hash' | 'payload'>[], depth: number): string[] {
    const from = this.#next ?? Infinity
    const to = this.height - depth
    if (from > to) return this.#problems.splice(0)
    this.#next = to + 1
    for (const block of canonical.filter(({ number }) => number >= from && number <= to))
      for (const index of transactionsOf(block).keys())
        if (!this.#held.delete(keyOf(block.hash, index)))
          this.#problems.push(`missed ${keyOf(block.hash, index)}`)
    for (const [key, number] of this.#held)
      if (number <= to && this.#held.delete(key)) this.#problems.push(`still has ${key}`)
    return this.#problems.splice(0)
  }
}

const keyOf = (blockHash: string, index: number): string => `log ${index} of block ${blockHash}`
