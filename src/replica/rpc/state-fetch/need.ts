/**
 * Messages between a trace that misses state, in a compute thread, and the thread that can fetch it
 * (supply/).
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import type { Found } from '#store/base-state/base.ts'
import type { ColdKeys } from './cold-keys.ts'

/** The number of a traced block, or the traced calls. */
type Subject = number | 'calls'

export type Need = { readonly of: Subject } & (
  | { readonly kind: 'witness'; readonly block: BlockHash }
  /** The witness of the block has proven these. `first` is as in ColdKeys. */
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

/** The outcome of a trace's last need. Answers of a client are JSON, and nothing in them is checked yet. */
export type Supplied = { readonly of?: Subject } & (
  | { readonly kind: 'nothing' }
  | { readonly kind: 'witness'; readonly json: unknown }
  /** The client has no witness of the block. It keeps the states from block `oldestState` on. */
  | { readonly kind: 'noWitness'; readonly oldestState: number }
  | { readonly kind: 'prestates'; readonly jsons: readonly unknown[] }
)

/** Meets the needs of one trace, one at a time. Undefined: the trace cannot be helped any further. */
export type Supply = (need: Need, signal: AbortSignal) => Promise<Supplied | undefined>
