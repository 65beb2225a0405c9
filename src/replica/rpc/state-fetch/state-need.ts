/**
 * Messages between a trace or call that misses state on a compute worker, and its *supplier*, which fetches
 * that state on another thread (trace-state/state-supplier.ts). The trace ends its run with a `StateNeed`,
 * and runs again with the `SuppliedState`.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { FetchedValue } from '#store/base-state/base.ts'
import type { MissingKeys, PeerKeys } from './missing-keys.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import type { SpillState } from '#ethereum/rpc/server/spill-buffer.ts'

/**
 * What state is being fetched for: a traced block (by its number), the caller's own `calls`, whatever the
 * `request` selects, or the `branch` that a cursor of drover_getLogs names and a reorg has removed. The
 * limits on fetches, and the node's responses that are kept, start afresh with each subject.
 */
export type Subject = number | 'calls' | 'request' | 'branch'

/** A JSON-RPC call to a node. */
export type ClientCall = readonly [method: string, params: readonly unknown[]]

/** Returns the key under which a call's response is stored in `SuppliedState`. */
export function callKey(call: ClientCall): string {
  return JSON.stringify(call)
}

/** Where trace_filter resumes after a fetch. */
export interface FilterProgress {
  /** The first and the last of the blocks that remain. */
  readonly next: number
  readonly last: number
  /** The number of matching traces so far, including skipped ones. */
  readonly matched: number
  /** The JSON of the result so far. */
  readonly found?: SpillState
}

interface Resumable {
  /** Returned unchanged with the supplied state. */
  readonly progress?: FilterProgress
}

/** What a trace needs before it can run again. */
export type StateNeed = { readonly of: Subject } & Resumable &
  (
    | { readonly kind: 'witness'; readonly block: BlockHash }
    /**
     * Asks the supplier to store the values that the witness of `block` has proven (`found`). They become
     * part of the base state, which is the state at the block with the hash `first`.
     */
    | {
        readonly kind: 'keep'
        readonly block: BlockHash
        readonly first: BlockHash
        readonly found: readonly FetchedValue[]
      }
    /**
     * The results of the node's `prestateTracer` for calls. `calls` has the parameters of one debug_traceCall
     * for each.
     */
    | { readonly kind: 'prestates'; readonly calls: readonly (readonly unknown[])[] }
    /** Keys to fetch from a node, with proofs. */
    | { readonly kind: 'keys'; readonly cold: MissingKeys }
    /** Keys from a complete replica. `ranMs` is the duration of the discarded run that found them. */
    | { readonly kind: 'peer'; readonly wanted: PeerKeys; readonly ranMs: number }
    /** The responses of a node to these calls. */
    | {
        readonly kind: 'responses'
        readonly calls: readonly ClientCall[]
        readonly traceFormat?: TraceFormat
      }
  )

/**
 * Returns the request for the keys that a call has missed, or undefined if there are none. It includes only
 * the keys that are fetched at the same block as the first.
 */
export function stateNeedOf(missed: readonly MissingKeys[]): StateNeed | undefined {
  const [first] = missed
  if (first === undefined) return undefined
  const keys = missed.flatMap((missing) => (missing.block === first.block ? missing.keys : []))
  return { of: 'request', kind: 'keys', cold: { ...first, keys } }
}

/** The result of a trace's last request for state. JSON from the node is not verified yet. */
export type SuppliedState = { readonly of?: Subject } & Resumable &
  (
    | { readonly kind: 'nothing' }
    | { readonly kind: 'witness'; readonly json: unknown }
    /** The node has no witness for the block. It retains state from block `oldestState` on. */
    | { readonly kind: 'noWitness'; readonly oldestState: number }
    | { readonly kind: 'prestates'; readonly jsons: readonly unknown[] }
    /** The results of all calls for this subject, by `callKey`. The result of a failed call is undefined. */
    | { readonly kind: 'responses'; readonly responses: ReadonlyMap<string, unknown> }
  )

/** The caller for whom a call to a node is made. */
export interface FetchCaller {
  /** The caller whose share of a master's limit on concurrent requests the call uses. */
  readonly callerKey?: CallerKey
  /**
   * The deadline of the caller's request. A *heavy* call, which can take enough time or memory to bring a
   * node down, is awaited until then, because it must not be repeated on another node.
   */
  readonly untilMs?: number
  /** Called if a heavy call was sent, and got no response. */
  readonly onLost?: () => void
  /** Returns true once a heavy call for the same request has got no response. */
  readonly hasLostNode?: () => boolean
}

/** What the fetches of one call have cost. Its supplier updates it. */
export interface FetchAccount extends FetchCaller {
  /** The number of calls to nodes. An eth_getProof counts once more for every 16 slots. */
  fetches: number
  readonly onFetch?: (units: number) => void
  /**
   * The time that may be spent on fetching. Set only if a gateway can send the call to a complete replica
   * instead.
   */
  readonly handOverAfterMs?: number | undefined
}

/** Fetches what one trace needs, one request at a time. Resolves to undefined if no more can be supplied. */
export type StateSupplier = (need: StateNeed, signal: AbortSignal) => Promise<SuppliedState | undefined>
