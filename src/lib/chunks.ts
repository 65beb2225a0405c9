/**
 * A pool of equally long arrays, because large, short-lived arrays cost more to garbage-collect than to fill.
 * The code that takes a chunk may give it back or forget it. A chunk is overwritten when it is given back, so
 * that a late reader sees zeros and no other user's data.
 */
import { assert } from './assert.ts'

export interface Chunks {
  readonly bytesEach: number
  take(): Uint8Array
  /** Once for each `take`, after its last reader. */
  give(chunk: Uint8Array): void
}

/** @param keptMax free chunks kept for reuse; further ones are left to the garbage collector */
export function createChunks(bytesEach: number, keptMax: number): Chunks {
  const free: Uint8Array[] = []
  const isFree = new Set<Uint8Array>()
  return {
    bytesEach,
    take() {
      const chunk = free.pop()
      if (chunk === undefined) return new Uint8Array(bytesEach)
      isFree.delete(chunk)
      return chunk
    },
    give(chunk) {
      assert(chunk.length === bytesEach, 'a chunk is given back whole')
      // Two answers in one chunk would show one user what another asked.
      assert(!isFree.has(chunk), 'a chunk is given back once')
      chunk.fill(0)
      if (free.length === keptMax) return
      free.push(chunk)
      isFree.add(chunk)
    },
  }
}
