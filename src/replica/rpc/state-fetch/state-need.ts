/**
 * Messages between a trace that misses state on a compute worker, and the thread that fetches that state
 * (trace-state/state-supplier.ts).
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import type { FetchedValue } from '#store/base-state/base.ts'
import type { MissingKeys } from './missing-keys.ts'

/** What is being traced: a block by its number, or calls. */
type Subject = number | 'calls'

/** What a trace needs before it can run again. */
export type StateNeed = { readonly of: Subject } & (
  | { readonly kind: 'witness'; readonly block: BlockHash }
  /** State that the block's witness has proven, to be stored. `first` is as in `MissingKeys`. */
  | {
      readonly kind: 'keep'
      readonly block: BlockHash
      readonly first: BlockHash
      readonly found: readonly FetchedValue[]
    }
  /** The parameters of one debug_traceCall for each call. */
  | { readonly kind: 'prestates'; readonly calls: readonly (readonly unknown[])[] }
  | { readonly kind: 'keys'; readonly cold: MissingKeys }
)

/** The result of a trace's last request for state. JSON from the execution client is not verified yet. */
export type SuppliedState = { readonly of?: Subject } & (
  | { readonly kind: 'nothing' }
  | { readonly kind: 'witness'; readonly json: unknown }
  /** The execution client has no witness for the block. It retains state from block `oldestState` on. */
  | { readonly kind: 'noWitness'; readonly oldestState: number }
  | { readonly kind: 'prestates'; readonly jsons: readonly unknown[] }
)

/** Fetches what one trace needs, one request at a time. Resolves to undefined if no more can be supplied. */
export type StateSupplier = (need: StateNeed, signal: AbortSignal) => Promise<SuppliedState | undefined>
