/**
 * Matcher for `transactionReceipts` subscriptions. A consumer receives one result per new head, with all its
 * receipts or those of selected transactions.
 */
import type { Matcher, Delivery } from './event-queue.ts'

export interface ReceiptCriteria {
  /** Hashes in lower case; an empty list means all transactions. */
  readonly transactions: readonly string[]
}

export function createReceiptMatcher(): Matcher<ReceiptCriteria> {
  const all = new Set<string>()
  const filtered = new Map<string, ReadonlySet<string>>()
  return {
    add(id, { transactions }) {
      if (transactions.length === 0) all.add(id)
      else filtered.set(id, new Set(transactions))
    },
    delete(id) {
      all.delete(id)
      filtered.delete(id)
    },
    match(_, json, isDue) {
      if (json === '[]') return []
      const deliveries: Delivery[] = [{ ids: [...all].filter(isDue), result: json }]
      if (filtered.size === 0) return deliveries
      const receipts = JSON.parse(json) as readonly { readonly transactionHash: string }[]
      for (const [id, wanted] of filtered) {
        const chosen = receipts.filter(({ transactionHash }) => wanted.has(transactionHash))
        if (chosen.length > 0 && isDue(id)) deliveries.push({ ids: [id], result: JSON.stringify(chosen) })
      }
      return deliveries
    },
  }
}
