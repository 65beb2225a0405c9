/**
 * A tracer watches one transaction and then writes its result as JSON, as geth's tracers do
 * (eth/tracers/native). What it keeps until then counts against a budget: a trace that is too long is an
 * error, never a shorter trace.
 */
import type { Header } from '#chain/header/header.ts'
import type { EvmVersion } from '#evm/precompiles.ts'
import type { RunWatcher } from '#wasm/run-watcher.ts'
import type { TraceOutput } from '#replica/rpc/view/trace-output.ts'

/** The transaction that is traced, and its place. A call has no place. */
export interface Traced extends EvmVersion {
  readonly gas: bigint
  readonly place?: {
    readonly header: Header
    readonly hash: Uint8Array
    readonly index: number
    /** Logs of the block before it. */
    readonly logsBefore: number
  }
}

/** How the transaction ended. */
export interface Ended {
  readonly gasUsed: bigint
  readonly isFailed: boolean
  /** What it returned, also by a revert. */
  readonly output: Uint8Array
}

export interface Tracer {
  readonly watcher: RunWatcher
  /** Ends the one JSON value that it writes. */
  write(ended: Ended): void
}

export interface TracerParts extends TraceOutput {
  readonly traced: Traced
}
