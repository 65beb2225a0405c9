/**
 * Coalesces and briefly caches the block reads of resuming subscribers. When a gateway fails, thousands of
 * its subscribers resume on another one and have all missed the same blocks.
 */
import { CACHE_CHARACTERS_MAX } from '#ethereum/rpc/subscriptions/machine/subscriptions.ts'
import type { BlockReader } from '#ethereum/rpc/subscriptions/read-block.ts'
import type { Clock } from '#base/io/clock.ts'

const CACHE_TTL_MS = 2_000

export function shareReads(blocks: Pick<BlockReader, 'part'>, clock: Clock): Pick<BlockReader, 'part'> {
  const reads = new Map<string, Promise<string | undefined>>()
  let characters = 0
  let sinceMs = 0

  return {
    async part(block, part) {
      if (characters > CACHE_CHARACTERS_MAX || clock.nowMs() - sinceMs > CACHE_TTL_MS) {
        reads.clear()
        characters = 0
        sinceMs = clock.nowMs()
      }

      const key = `${part} ${block}`
      const shared = reads.get(key)
      // Yield to the event loop, or a long replay would block all other requests.
      if (shared !== undefined) return clock.sleep(0).then(() => shared)

      const read = blocks.part(block, part)
      reads.set(key, read)
      const json = await read
      characters += json?.length ?? 0
      return json
    },
  }
}
