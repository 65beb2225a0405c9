/**
 * Samples the storage size of contracts that are not synced yet, to improve the estimate of the remaining
 * time. The largest contracts are in active use, so the candidates are taken from new blocks.
 */
import { keccak256 } from '#wasm/keccak.ts'
import { compareBytes, fromHex, type Hex, toHex } from '#lib/bytes.ts'
import type { Snapshot } from '#store/snapshot.ts'
import { inSnapshot, type Store } from '#store/store.ts'
import type { EtaEstimator } from './eta.ts'
import type { Source } from './source.ts'

/** Busy contracts whose size is queried for the progress estimate; others count as average. */
const CONTRACTS_MAX = 1_024
const CONTRACTS_PER_BLOCK = 4

/**
 * Requests the sizes of a few contracts from `source`.
 * @param next the key that state sync has reached
 * @throws whatever the source throws
 */
export type SizeSampler = (source: Source, next: Uint8Array) => Promise<void>

export function createSizeSampler(store: Pick<Store, 'snapshot'>, estimate: EtaEstimator): SizeSampler {
  const seen = new Set<Hex>()
  let lastNumber = 0
  const busiest = (snapshot: Snapshot): Uint8Array[] => {
    const { number } = snapshot.heads.head
    if (number === lastNumber || number <= snapshot.historyFrom || snapshot.catchingUpTo !== undefined)
      return []
    lastNumber = number
    return [...Map.groupBy(snapshot.changedBy(number).slots, ({ address }) => toHex(address))]
      .sort(([, a], [, b]) => b.length - a.length)
      .map(([address]) => keccak256(fromHex(address)))
  }
  return async (source, next) => {
    if (seen.size >= CONTRACTS_MAX) return
    const ahead = inSnapshot(store, busiest).filter(
      (account) => compareBytes(account, next) >= 0 && !seen.has(toHex(account)),
    )
    for (const account of ahead.slice(0, CONTRACTS_PER_BLOCK)) {
      const slots = await source.slotCount(account)
      if (slots === undefined) continue
      seen.add(toHex(account))
      estimate.setContractSize(account, slots)
    }
  }
}
