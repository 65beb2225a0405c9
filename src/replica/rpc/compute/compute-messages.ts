/**
 * Messages between a replica's RPC threads, its compute queue and its compute workers. Each call carries the
 * head of its request, so that it reads the same block wherever it runs.
 *
 * A *scan* is a search over many blocks, such as `eth_getLogs`. A long one pauses with its progress, and is
 * queued again. The *trace cache* keeps the traces of whole blocks, from which the queue serves later calls.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { utf8 } from '#base/lib/bytes.ts'
import type { Call } from '#ethereum/rpc/server/envelope.ts'
import type { StateNeed, SuppliedState } from '#replica/rpc/state-fetch/state-need.ts'
import type { Cursor, Paging } from '#replica/rpc/view/result-page.ts'
import type { BlockTracing, Spans, TracedBlocks } from '#replica/rpc/view/trace-cache.ts'
import type { Spool } from '#base/io/storage/spools.ts'

/** An offloaded call. If `paging` is set, its result may be split into pages. `resumed` continues a paused scan. */
export type HeavyCall = Call & {
  readonly paging?: Paging | undefined
  readonly resumed?: object
  /** The number of state fetches that a resumed scan made before it paused. */
  readonly fetches?: number | undefined
  /**
   * The time that is left for fetching the call's missing keys. Set only if a gateway can send the call to a
   * complete replica instead.
   */
  readonly handOverAfterMs?: number | undefined
  /** Set if the call has already run on an RPC thread, which has reported the first key that it missed. */
  readonly hasMissed?: true
  /** The cached traces that may serve the call. */
  readonly traces?: TracedBlocks | undefined
}

/** The outcome of an offloaded call. */
export type OffloadOutcome =
  /** If `next` is set, the item is a page and more follow. If `spool` is set, the result is in that file. */
  | {
      readonly kind: 'responded'
      readonly item: ResponseItem
      readonly next?: Cursor
      readonly spool?: Spool
      /**
       * The file with the first part of a result that could not be finished for lack of state. The receiver
       * must drop it.
       */
      readonly unfinishedSpool?: Spool
      /** Set if a scan has paused. Pass it as `resumed` to continue the scan. */
      readonly progress?: object
      /** The number of time slices that the call would have needed on an RPC thread. */
      readonly slices?: number
      /** The number of calls to nodes that were made to fetch state. Set if the call has waited for state. */
      readonly fetches?: number
      /** Set if the item comes from the trace cache. No worker has then counted the call in the metrics. */
      readonly isCached?: true
    }
  /** The call needs this block, which is announced but not served yet. */
  | { readonly kind: 'tooLow'; readonly number: number }
  /** The store cannot serve the call's head, for example because a reorg has removed it. */
  | { readonly kind: 'notHeld' }
  /** The queue is full. */
  | { readonly kind: 'full' }
  /** The call could not start in time for its deadline. */
  | { readonly kind: 'late' }
  /** The worker that ran the call exited, on both attempts. */
  | { readonly kind: 'failed' }

/** Responses of at least this length are encoded to bytes on the compute worker, which has time to spare. */
const LONG_TEXT_CHARACTERS = 16_384

/**
 * Encodes a long response to bytes, so that it reaches the caller without another copy or work on the RPC
 * thread.
 */
export function encodeIfLong(item: ResponseItem): ResponseItem {
  return item.kind === 'responded' && item.json.length >= LONG_TEXT_CHARACTERS
    ? { kind: 'encoded', parts: [utf8(item.json)], ...(item.isPortable && { isPortable: true }) }
    : item
}

/**
 * Lists the buffers of an outcome for zero-copy transfer to another thread. This thread must own them
 * exclusively.
 */
export function buffersOf(outcome: OffloadOutcome): readonly ArrayBuffer[] {
  if (outcome.kind !== 'responded' || outcome.item.kind !== 'encoded') return []
  const arrays = outcome.item.parts.filter((part) => typeof part !== 'string')
  return [...new Set(arrays.map(({ buffer }) => buffer as ArrayBuffer))]
}

export interface ComputeRequest {
  /** Names the request in `cancel` and `fetching`. Ids are local to an RPC thread. */
  readonly id: number
  readonly call: HeavyCall
  readonly head: HeadContext
  readonly callerKey: CallerKey
  /** The time until the request's deadline. It is a duration, because each thread has its own clock. */
  readonly timeoutMs: number
  /** The call continues a request that has done work already, so it is queued even if the queue is full. */
  readonly isAdmitted: boolean
}

/** The methods that the queue serves to an RPC thread. */
export interface QueueMethods {
  run(request: ComputeRequest): Promise<OffloadOutcome>
  /**
   * Cancels a request whose caller has aborted. Its `run` still resolves, possibly with a spool file that
   * must be dropped.
   */
  cancel(id: number): void
}

/** The methods that an RPC thread serves to the queue. */
export interface OffloaderMethods {
  /** Reports the cost of a state fetch, while the request is still running. */
  fetching(cost: { readonly id: number; readonly units: number }): void
}

/**
 * A call that the queue sends to a compute worker, which gets one at a time. The queue assigns the job
 * numbers.
 */
export interface ComputeJob {
  readonly job: number
  readonly call: HeavyCall
  readonly head: HeadContext
  readonly callerKey?: CallerKey
  /** How long the call may run, if that is longer than the EVM timeout. */
  readonly timeoutMs?: number | undefined
  /** The result of the last fetch of state for the call. Present if missing state can be fetched for it. */
  readonly supplied?: SuppliedState | undefined
  /**
   * Present if the output is for the trace cache. `isInternal` marks a call that the queue has made up to
   * trace the whole block, and which runs before the caller's own call.
   */
  readonly fill?: Pick<BlockTracing, 'of'> & { readonly isInternal: boolean }
  /**
   * The JSON of cached `trace_block` results, by block number, which the call reads instead of replaying
   * those blocks.
   */
  readonly cachedTraces?: ReadonlyMap<number, Uint8Array>
}

/** A compute worker's response to a `ComputeJob`. */
export interface ComputeJobResult {
  readonly job: number
  readonly outcome: Extract<OffloadOutcome, { kind: 'responded' | 'tooLow' | 'notHeld' }>
  /** Missing state to fetch before the call runs again. The outcome is used only if the fetch fails. */
  readonly need?: StateNeed
  /** The position of each transaction's trace in the output. Present if the output is for the trace cache. */
  readonly spans?: Spans | undefined
}

/**
 * Size of the shared cell that holds the number of the job to cancel. The queue writes it, and the worker
 * polls it.
 */
export const CANCELLED_BYTES = 4

export interface CancelFlag {
  is(job: number): boolean
  set(job: number): void
}

/**
 * Wraps a shared buffer of `CANCELLED_BYTES` bytes as the flag with which the queue cancels a worker's
 * running job.
 */
export function createCancelFlag(buffer: SharedArrayBuffer): CancelFlag {
  const cell = new Int32Array(buffer)
  return { is: (job) => Atomics.load(cell, 0) === job, set: (job) => void Atomics.store(cell, 0, job) }
}
