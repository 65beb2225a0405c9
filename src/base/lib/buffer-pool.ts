/**
 * A pool of buffers for responses, because large short-lived arrays cost more to garbage-collect than to fill. It has
 * one free list for each power of two.
 *
 * A buffer has one user at a time, and is zeroed when it is released. The next user therefore sees none of
 * the previous one's bytes, and a response that was released too early is invalid JSON, which every test
 * notices.
 */
import { assert } from './assert.ts'

/** The smallest and the largest buffer, as powers of two: 256 bytes and 1 MiB. */
const CLASS_MIN = 8
const CLASS_MAX = 20

export interface BufferPool {
  /** Returns a zeroed array of `length` bytes. It is a view of a larger buffer, so do not transfer it to a thread. */
  take(length: number): Uint8Array
  /**
   * Takes back the very array that `take` returned, after the last read of it and of its subarrays. This is optional:
   * the garbage collector frees an array that is never released.
   */
  release(array: Uint8Array): void
}

/**
 * Creates a pool.
 *
 * @param keptBytesMax the size of the free buffers to retain; further ones are left to the garbage collector
 */
export function createBufferPool(keptBytesMax: number): BufferPool {
  const freeLists = Array.from({ length: CLASS_MAX + 1 }, (): ArrayBufferLike[] => [])
  const lent = new WeakSet<Uint8Array>()
  let keptBytes = 0

  const pop = (list: ArrayBufferLike[] | undefined): ArrayBufferLike | undefined => {
    const buffer = list?.pop()
    keptBytes -= buffer?.byteLength ?? 0
    return buffer
  }

  return {
    take(length) {
      const sizeClass = classOf(length)
      const buffer =
        pop(freeLists[sizeClass]) ?? new ArrayBuffer(sizeClass > CLASS_MAX ? length : 1 << sizeClass)
      const array = new Uint8Array(buffer, 0, length)
      lent.add(array)
      return array
    },

    release(array) {
      // Reject a second release, because two responses would then share a buffer and leak one caller's data
      // to another.
      const wasLent = lent.delete(array)
      assert(wasLent, 'an array is released only once, and as it was taken')
      array.fill(0)

      const list = freeLists[classOf(array.length)]
      if (list === undefined) return
      list.push(array.buffer)
      keptBytes += array.buffer.byteLength

      // Drop from the list with the most bytes, so that a burst of one size does not keep the others out for good.
      while (keptBytes > keptBytesMax) {
        const largestList = freeLists.reduce((a, b) => (bytesOf(b) > bytesOf(a) ? b : a))
        pop(largestList)
      }
    },
  }
}

/** Returns the exponent of the smallest buffer that holds `length` bytes. */
function classOf(length: number): number {
  return length <= 1 << CLASS_MIN ? CLASS_MIN : 32 - Math.clz32(length - 1)
}

function bytesOf(list: readonly ArrayBufferLike[]): number {
  return list.length * (list[0]?.byteLength ?? 0)
}
