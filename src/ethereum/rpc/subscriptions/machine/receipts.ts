/**
 * Matches the receipts of a block against `transactionReceipts` subscriptions, which are called *consumers* here. A consumer
 * receives one result per new head, with all its receipts or those of selected transactions.
 */
import type { BlockData } from './block-data.ts'
import type { BlockEvent, Matcher, Recipients } from './event-queue.ts'
import { TermIndex } from './term-index.ts'
import { unitsOfText, type Work } from './work.ts'

export interface ReceiptCriteria {
  /** Hashes in lower case; an empty list means all transactions. */
  readonly transactions: readonly string[]
}

/** The consumers of receipts, by the transactions that they wait for. */
export class ReceiptMatcher implements Matcher<ReceiptCriteria> {
  readonly #unfiltered = new Set<string>()
  readonly #hashesOf = new Map<string, readonly string[]>()
  readonly #byHash = new TermIndex<string>()

  add(id: string, { transactions }: ReceiptCriteria): void {
    if (transactions.length === 0) this.#unfiltered.add(id)
    else this.#hashesOf.set(id, transactions)
    this.#byHash.add(id, transactions)
  }

  delete(id: string): void {
    this.#byHash.delete(id, this.#hashesOf.get(id) ?? [])
    this.#hashesOf.delete(id)
    this.#unfiltered.delete(id)
  }

  *match(_event: BlockEvent, data: BlockData, recipients: Recipients): Work {
    if (data.json === '[]') return
    yield recipients.deliver([...this.#unfiltered], [{ json: data.json }])
    if (this.#hashesOf.size === 0) return

    // Let the consumers that select the same receipts share one result.
    const { receipts, byHash } = yield* data.indexed()
    const selections = new Map<string, { readonly indexes: readonly number[]; readonly ids: string[] }>()
    for (const [id, indexes] of yield* this.#byHash.join(byHash)) {
      indexes.sort((a, b) => a - b)
      selections.getOrInsertComputed(indexes.join(), () => ({ indexes, ids: [] })).ids.push(id)
      yield 2 * indexes.length
    }

    for (const { indexes, ids } of selections.values()) {
      const json = `[${indexes.map((index) => receipts[index]).join()}]`
      const open = ids.filter((id) => this.#hashesOf.has(id))
      yield unitsOfText(json.length) + recipients.deliver(open, [{ json }])
    }
  }
}
