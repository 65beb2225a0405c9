import type { BlockRef } from './block-ref.ts'

/** The blocks of the three tags, decided together at feed position `position`. */
export interface HeadContext {
  readonly position: number
  readonly head: BlockRef
  readonly safe: BlockRef
  readonly finalized: BlockRef
}

/**
 * Requests that were read together from one connection. All use the head that the first bound request gets.
 */
export interface Burst {
  head: HeadContext | undefined
}
