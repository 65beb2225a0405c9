/** The head that an RPC request is bound to, which determines what its block tags resolve to. */
import type { DecidedHead } from './decided-head.ts'

/** The `latest`, `safe` and `finalized` blocks of a request. */
export type HeadContext = DecidedHead

/**
 * Requests that were read together from one connection. They all share the head that the first of them is
 * bound to.
 */
export interface Burst {
  head: HeadContext | undefined
}
