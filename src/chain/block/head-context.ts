/** The head that an RPC request is bound to, which determines what its block tags resolve to. */
import type { BlockRef } from './block-ref.ts'

/** The `latest`, `safe` and `finalized` blocks, as fork choice decided them at feed position `position`. */
export interface HeadContext {
  readonly position: number
  readonly head: BlockRef
  readonly safe: BlockRef
  readonly finalized: BlockRef
}

/**
 * Requests that were read together from one connection. They all share the head that the first of them is
 * bound to.
 */
export interface Burst {
  head: HeadContext | undefined
}
