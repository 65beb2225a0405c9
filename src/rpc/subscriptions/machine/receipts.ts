/**
 * Matcher for `transactionReceipts` subscriptions. A consumer receives one result per new head, with all its
 * receipts or those of selected transactions.
 */
import type { Audience, Told } from './lane.ts'

export interface ReceiptCriteria {
  /** Hashes in lower case; an empty list means all transactions. */
  readonly transactions: readonly string[]
}

export function createReceipts(): Audience<ReceiptCriteria> {
  const all = new Set<string>()
  const choosing = new Map<string, ReadonlySet<string>>()
  return {
    add(id, { transactions }) {
      if (transactions.length === 0) all.add(id)
      else choosing.set(id, new Set(transactions))
    },
    delete(id) {
      all.delete(id)
      choosing.delete(id)
    },
    tell(_, json, isDue) {
      if (json === '[]') return []
      const told: Told[] = [{ ids: [...all].filter(isDue), result: json }]
      if (choosing.size === 0) return told
      const receipts = JSON.parse(json) as readonly { readonly transactionHash: string }[]
      for (const [id, wanted] of choosing) {
        const chosen = receipts.filter(({ transactionHash }) => wanted.has(transactionHash))
        if (chosen.length > 0 && isDue(id)) told.push({ ids: [id], result: JSON.stringify(chosen) })
      }
      return told
    },
  }
}
