/** The bounds of a history window, as sealed segments are held to them. */
import type { Horizon } from '#base/lib/options.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { SealedSegment } from '#store/chunks/manifest.ts'

/** Reports whether all blocks of a sealed segment are older than the window's length. */
export function isOutsideLength({ last, times }: SealedSegment, horizon: Horizon, head: Header): boolean {
  if (horizon.kind === 'blocks') return last.number <= head.number - horizon.blocks
  return horizon.kind === 'time' && times[1] <= head.timestamp - horizon.seconds
}

/** Returns the window's size limit in bytes, or undefined if it has none. */
export function sizeLimitOf(horizon: Horizon): number | undefined {
  return horizon.kind === 'all' ? undefined : horizon.bytes
}
