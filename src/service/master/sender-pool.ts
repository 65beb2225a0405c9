/**
 * A pool of threads that recover the senders of transactions. Without it, an import would spend most of its
 * time on that.
 */
import type { SenderlessBlock } from '#chain/block/block-rlp.ts'
import type { Fork } from '#chain/fork/rules.ts'
import type { SenderMethods } from '#service/master/workers/senders.ts'
import type { Scope } from '#lib/scope.ts'
import { ThreadPool } from '#runtime/thread-pool.ts'

export interface SenderPool {
  /** Returns the concatenated 20-byte sender addresses, or undefined if a signature is invalid. */
  recover(transactions: SenderlessBlock['transactions'], fork: Fork): Promise<Uint8Array | undefined>
}

/** Creates a pool of up to `size` worker threads, which stop with the scope. */
export function createSenderPool(size: number, scope: Scope): SenderPool {
  const entry = new URL('./workers/senders.ts', import.meta.url)
  const pool = new ThreadPool<SenderMethods>({ name: 'senders', entry, size })
  scope.defer(() => pool.stop())
  return {
    async recover(transactions, fork) {
      scope.signal.throwIfAborted()
      if (transactions.length === 0) return new Uint8Array(0)
      return pool.leastBusy().request('recover', { raw: transactions.map(({ raw }) => raw), fork })
    },
  }
}
