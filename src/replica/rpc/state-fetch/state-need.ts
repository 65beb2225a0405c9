/**
 * Messages between a trace that misses state on a compute worker, and the thread that fetches that state
 * (trace-state/state-supplier.ts).
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { FetchedValue } from '#store/base-state/base.ts'
import type { MissingKeys, PeerKeys } from './missing-keys.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import type { SpillState } from '#ethereum/rpc/server/spill-buffer.ts'

/** What is being traced: a block by its number, calls, or whatever the request selects. `branch` is a cursor's side chain. */
export type Subject = number | 'calls' | 'request' | 'branch'

export type ClientCall = readonly [method: string, params: readonly unknown[]]

/** Returns the key of a call's response. */
export function callKey(call: ClientCall): string {
  return JSON.stringify(call)
}

/** Where trace_filter resumes after a fetch. */
export interface FilterProgress {
  /** The blocks that remain. */
  readonly next: number
  readonly last: number
  /** The matching traces so far, including skipped ones. */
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
    /** Keys from a complete replica. `ranMs` is the time of the discarded run that has found them. */
    | { readonly kind: 'peer'; readonly wanted: PeerKeys; readonly ranMs: number }
    | {
        readonly kind: 'responses'
        readonly calls: readonly ClientCall[]
        readonly traceFormat?: TraceFormat
      }
  )

/** Requests the keys that a call has missed, as far as they are fetched at the same block as the first. */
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
    /** The results of all calls for this subject, by `callKey`. That of a failed call is undefined. */
    | { readonly kind: 'responses'; readonly responses: ReadonlyMap<string, unknown> }
  )

/** The caller for whom a call to a node is made. */
export interface FetchCaller {
  /** Its share of a master's permits is used. */
  readonly callerKey?: CallerKey
  /** The deadline of its request. A heavy call is awaited until then, because it may go to no other node. */
  readonly untilMs?: number
  /** Called if a heavy call was sent, and got no response. */
  readonly onLost?: () => void
  /** Returns true once that has happened to any call of the request. */
  readonly hasLostNode?: () => boolean
}

/** What the fetches of one call have cost. Its supplier updates it. */
export interface FetchAccount extends FetchCaller {
  /** The calls to nodes. A proof counts once more for each 16 slots. */
  fetches: number
  readonly onFetch?: (units: number) => void
  /** See `HeavyCall`. */
  readonly handOverAfterMs?: number | undefined
}

/** Fetches what one trace needs, one request at a time. Resolves to undefined if no more can be supplied. */
export type StateSupplier = (need: StateNeed, signal: AbortSignal) => Promise<SuppliedState | undefined>
