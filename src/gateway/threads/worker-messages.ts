/**
 * What a gateway's *main thread*, which chooses the head, and its *workers*, which serve requests, exchange. The
 * main thread publishes its state in shared memory, and safety rests on that alone. The messages only wake the other
 * side, and need no reply. Both sides run the same release, so nothing here is versioned.
 *
 * All times are readings of the process's monotonic clock, which its threads share.
 */
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import type { HeadState } from '#gateway/head/head-state.ts'
import type { UsageReply, UsageReport } from '#gateway/rate-limit/group-limits.ts'
import type { Identity } from '#gateway/routing/links.ts'
import { SeqlockReader } from './seqlock.ts'

/** The content of the shared memory. */
export interface SharedState extends HeadState {
  /** The cluster, chain and feed of the first member that connected. */
  readonly identity: Identity | undefined
  /** The main thread's active conditions. */
  readonly conditions: readonly ConditionCode[]
}

export type ToMain =
  /** Asks for a lease that covers a request, and for `changed` when the next lease has arrived. */
  | { readonly kind: 'requestLease'; readonly arrivedMs: number }
  /** A request has waited for a member for this long. */
  | { readonly kind: 'slowRequest'; readonly waitedMs: number }
  /** The estimated node time of the worker's calls since its last such message (`status/node-load.ts`). */
  | { readonly kind: 'load'; readonly workMs: number }
  /** The names of the replicas that the self-check keeps from callers. */
  | { readonly kind: 'excluded'; readonly names: readonly string[] }
  | UsageReport

/** `changed` tells a worker to read the shared memory. */
export type ToWorker = { readonly kind: 'changed' } | UsageReply

/** One end of an ordered connection between two threads. It never delivers a message during `post`. */
interface Port<Sent, Received> {
  post(message: Sent): void
  /** Sets the handler. Messages that arrive before may be dropped. */
  onMessage(handle: (message: Received) => void): void
}

/** The main thread's connection to one worker. */
export type WorkerPort = Port<ToWorker, ToMain>

/** A worker's connection to the main thread. */
export interface MainPort extends Port<ToMain, ToWorker> {
  readonly memory: SharedArrayBuffer
}

/** Returns true if a worker's gateway belongs to a gateway group. */
export function isInGroup({ memory }: Pick<MainPort, 'memory'>): boolean {
  return new SeqlockReader<SharedState>(memory).read().group !== undefined
}
