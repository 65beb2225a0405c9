/**
 * Searches for the oldest block at which a call succeeds, assuming that it also succeeds at all newer ones.
 * Nodes keep either everything or a short window, so the search bisects the logarithm of the depth first. It
 * takes at most 16 calls on a chain of any length. The result is exact up to a depth of 256, and beyond that
 * within 1/256 (0.4 %) of the depth. It is always a block at which the call is known to succeed.
 */

const EXACT_DEPTH_BLOCKS = 256

/**
 * Returns the oldest block above `refused` for which `isServed` is true.
 *
 * @param head a block that is known to be served
 * @param refused an older block that is known not to be
 */
export async function findOldest(
  head: number,
  refused: number,
  isServed: (number: number) => Promise<boolean>,
): Promise<number> {
  // Both bounds are depths below the head. Bisect at their geometric mean while they are far apart.
  let served = 0
  let tooDeep = head - refused

  while (tooDeep - served > Math.max(1, served / EXACT_DEPTH_BLOCKS)) {
    const isWide = tooDeep > 4 * (served + 1)
    const depth = Math.floor(isWide ? Math.sqrt((served + 1) * tooDeep) : (served + tooDeep) / 2)
    if (await isServed(head - depth)) served = depth
    else tooDeep = depth
  }

  return head - served
}
