/** Test helper that simulates a process being killed between two store transactions. */
import type { KeyValue } from '#base/io/storage/key-value.ts'

export class Killed extends Error {}

/** Allows `transactions` writes, then throws {@link Killed}. */
export function killAfter(kv: KeyValue, transactions: number): KeyValue {
  let left = transactions
  return {
    ...kv,
    clear(table) {
      if (left-- === 0) throw new Killed()
      kv.clear(table)
    },
    write(change) {
      if (left-- === 0) throw new Killed()
      return kv.write(change)
    },
  }
}
