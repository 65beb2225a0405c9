/**
 * A pool of equally sized buffers, because large short-lived arrays cost more to garbage-collect than to
 * fill. Releasing a buffer is optional. A released buffer is zeroed, so that a late reader never sees another
 * caller's data.
 */
import { assert } from './assert.ts'

export interface BufferPool {
  readonly bytesEach: number
  acquire(): Uint8Array
  /** Returns a buffer to the pool. Call it at most once per `acquire`, after the last read. */
  release(chunk: Uint8Array): void
}

/**
 * Creates a pool of buffers of `bytesEach` bytes.
 *
 * @param keptMax the number of free buffers to retain; further ones are left to the garbage collector
 */
export function createBufferPool(bytesEach: number, keptMax: number): BufferPool {
  const free: Uint8Array[] = []
  const isFree = new Set<Uint8Array>()
  return {
    bytesEach,
    acquire() {
      const chunk = free.pop()
      if (chunk === undefined) return new Uint8Array(bytesEach)
      isFree.delete(chunk)
      return chunk
    },
    release(chunk) {
      assert(chunk.length === bytesEach, 'only a whole buffer is released')
      // Two responses in one buffer would leak one caller's data to another.
      assert(!isFree.has(chunk), 'a buffer is released only once')
      chunk.fill(0)
      if (free.length === keptMax) return
      free.push(chunk)
      isFree.add(chunk)
    },
  }
}
