/** Binary search, as Rust's `partition_point`. */

/** Returns the first index below `length` for which `isBefore` is false, or `length`. It must be true only for a prefix. */
export function partitionPoint(length: number, isBefore: (index: number) => boolean): number {
  let low = 0
  let high = length
  while (low < high) {
    const middle = (low + high) >>> 1
    if (isBefore(middle)) low = middle + 1
    else high = middle
  }
  return low
}
