/**
 * Messages between a trace that misses state on a compute worker, and the thread that fetches that state
 * (trace-state/state-supplier.ts).
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import type { Found } from '#store/base-state/base.ts'
import type { ColdKeys } from './cold-keys.ts'

/** What is being traced: a block by its number, or calls. */
type Subject = number | 'calls'

/** What a trace needs before it can run again. */
export type Need = { readonly of: Subject } & (
  | { readonly kind: 'witness'; readonly block: BlockHash }
  /** State that the block's witness has proven, to be stored. `first` is as in `MissingKeys`. */
  | {
      readonly kind: 'keep'
      readonly block: BlockHash
      readonly first: BlockHash
      readonly found: readonly Found[]
    }
  /** The parameters of one debug_traceCall for each call. */
  | { readonly kind: 'prestates'; readonly calls: readonly (readonly unknown[])[] }
  | { readonly kind: 'keys'; readonly cold: ColdKeys }
)

/** The result of a trace's last request for state. JSON from the execution client is not verified yet. */
export type Supplied = { readonly of?: Subject } & (
  | { readonly kind: 'nothing' }
  | { readonly kind: 'witness'; readonly json: unknown }
  /** The execution client has no witness for the block. It retains state from block `oldestState` on. */
  | { readonly kind: 'noWitness'; readonly oldestState: number }
  | { readonly kind: 'prestates'; readonly jsons: readonly unknown[] }
)

/** Fetches what one trace needs, one request at a time. Resolves to undefined if no more can be supplied. */
export type Supply = (need: Need, signal: AbortSignal) => Promise<Supplied | undefined>
