/**
 * Compares the events that a subscriber or a filter has received, over all its connections, with the canonical chain.
 * Each transaction emits one log. A filter has no heads, and may deliver a log twice.
 */
import { transactionsOf } from '#test/chaos/hosts/chain.ts'
import type { Log } from '#test/chaos/soak/log-checker.ts'
import type { BuiltBlock, Hex } from '#test/e2e/geth/devnet.ts'

export interface Canonical {
  readonly blocks: readonly Pick<BuiltBlock, 'number' | 'hash' | 'payload'>[]
  /** The last block to compare. */
  readonly height: number
  readonly builtAtMs: ReadonlyMap<Hex, number>
  /** Like geth, Drover need not announce a block that a node has imported without making it the head. */
  wasHead(hash: Hex): boolean
}

export class EventChecker {
  /** The events of every block that was built after this time are due. */
  sinceMs = Infinity
  readonly #kind: 'subscriber' | 'filter'
  readonly #heads = new Set<Hex>()
  readonly #logs = new Map<string, Log>()
  readonly #repeats: string[] = []

  constructor(kind: 'subscriber' | 'filter') {
    this.#kind = kind
  }

  begin(nowMs: number): void {
    this.sinceMs = Math.min(this.sinceMs, nowMs)
  }

  reset(): void {
    this.sinceMs = Infinity
    this.#logs.clear()
  }

  takeHead(hash: Hex): void {
    if (this.#heads.has(hash)) this.#repeats.push(`got the head ${hash} twice`)
    this.#heads.add(hash)
  }

  takeLog(log: Log): void {
    const key = keyOf(Number(log.logIndex), Number(log.blockNumber), log.blockHash)
    if (log.removed) return void this.#logs.delete(key)
    if (this.#logs.has(key) && this.#kind === 'subscriber') this.#repeats.push(`got ${key} twice`)
    this.#logs.set(key, log)
  }

  compare({ blocks, height, builtAtMs, wasHead }: Canonical): string[] {
    const differences = [...this.#repeats]
    const extra = new Map(this.#logs)
    for (const block of blocks) {
      const { number, hash } = block
      const isDue = number <= height && (builtAtMs.get(hash) ?? 0) > this.sinceMs
      if (isDue && this.#kind === 'subscriber' && wasHead(hash) && !this.#heads.has(hash))
        differences.push(`missed the head ${number} ${hash}`)
      for (const key of transactionsOf(block).map((_, index) => keyOf(index, number, hash)))
        if (!extra.delete(key) && isDue) differences.push(`missed ${key}`)
    }
    for (const [key, { blockNumber }] of extra)
      if (Number(blockNumber) <= height) differences.push(`missed the removal of ${key}`)
    return differences
  }
}

const keyOf = (index: number, number: number, hash: string): string =>
  `log ${index} of block ${number} ${hash}`
