/**
 * Caches parsed request heads by their bytes. A client repeats the same head, and many clients use the same
 * library. Comparing the bytes costs a third as much as parsing them. A rejected head is never cached.
 */
import type { HttpLimits } from '#io/node/http/limits.ts'
import { readRequestHead, type RequestHead } from './request-head.ts'

const SLOTS = 256
/**
 * Longer heads, such as a browser's with cookies, are parsed each time. A listener has 256 slots of this
 * size.
 */
const CACHED_BYTES_MAX = 1_024

/** Like {@link readRequestHead}, with a cache. */
export type HeadReader = (bytes: Buffer, from: number, end: number) => RequestHead | number

export function createHeadReader(limits: Pick<HttpLimits, 'headersMax'>): HeadReader {
  const slots: ({ readonly bytes: Buffer; readonly head: RequestHead } | undefined)[] = new Array(SLOTS)
  return (bytes, from, end) => {
    const length = end - from
    if (length > CACHED_BYTES_MAX) return readRequestHead(bytes, from, end, limits)
    const slot = slotOf(bytes, from, end)
    const cached = slots[slot]
    if (
      cached !== undefined &&
      cached.bytes.length === length &&
      cached.bytes.compare(bytes, from, end) === 0
    )
      return cached.head
    const head = readRequestHead(bytes, from, end, limits)
    if (typeof head !== 'number') slots[slot] = { bytes: Buffer.from(bytes.subarray(from, end)), head }
    return head
  }
}

/** Hashes the length and three bytes. That separates client libraries, and a collision only costs a parse. */
function slotOf(bytes: Buffer, from: number, end: number): number {
  const middle = bytes[from + ((end - from) >> 1)] ?? 0
  const mix = (end - from) * 31 + (bytes[end - 1] ?? 0) * 7 + (bytes[end - 3] ?? 0) * 3 + middle
  return mix & (SLOTS - 1)
}
