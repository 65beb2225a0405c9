/**
 * Coalesces and briefly caches the block reads of resuming subscribers. When a gateway fails, thousands of
 * its subscribers resume on another one and have all missed the same blocks. They also share the index of each block's logs.
 */
import { LRUCache } from 'lru-cache'
import type { BlockData } from '#ethereum/rpc/subscriptions/machine/block-data.ts'
import type { ReadBlockData } from '#ethereum/rpc/subscriptions/machine.ts'
import type { Clock } from '#base/io/clock.ts'
import { cacheBytesWithin, type MemoryBudget } from '#base/io/memory-budget.ts'

/** The cache is emptied once no subscriber has used it for this long. */
const IDLE_MS = 2_000
const BYTES_MAX = 128 * 1024 * 1024

export interface SharedReads {
  readonly read: ReadBlockData
  /** Empties the cache if it is idle. Call it periodically. */
  sweep(): void
}

/** Wraps a reader, so that its callers share each block. A failed read is not cached. */
export function shareReads(read: ReadBlockData, clock: Clock, budget?: MemoryBudget): SharedReads {
  const running = new Map<string, Promise<BlockData | undefined>>()
  const cache = new LRUCache<string, BlockData>({
    maxSize: cacheBytesWithin(BYTES_MAX, budget),
    sizeCalculation: ({ heldBytes }) => heldBytes,
  })
  let usedMs = 0

  const sweep = (): void => {
    if (cache.size > 0 && clock.nowMs() - usedMs > IDLE_MS) cache.clear()
  }

  return {
    sweep,
    async read(block, part) {
      sweep()
      usedMs = clock.nowMs()

      const key = `${part} ${block}`
      const shared = cache.get(key) ?? running.get(key)
      // Yield to the event loop, or a long replay would block all other requests.
      if (shared !== undefined) return clock.sleep(0).then(() => shared)

      const reading = read(block, part)
      running.set(key, reading)
      const data = await reading.finally(() => running.delete(key))
      cache.set(key, data)
      return data
    },
  }
}
