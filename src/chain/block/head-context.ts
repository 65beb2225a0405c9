import type { BlockRef } from './block-ref.ts'

/** The blocks of the three tags, decided together at feed position `position`. */
export interface HeadContext {
  readonly position: number
  readonly head: BlockRef
  readonly safe: BlockRef
  readonly finalized: BlockRef
}

/** Requests that were read from one connection at once. The first one that is bound sets the head of all. */
export interface Burst {
  head: HeadContext | undefined
}
