/**
 * The tracer interface. A tracer observes one transaction and then writes its result as JSON, as geth's
 * tracers do (eth/tracers/native). The memory that it holds counts against a budget, so an oversized trace
 * fails instead of being truncated.
 */
import type { Dialect } from '#ethereum/chain/dialect.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { EvmVersion } from '#ethereum/evm/precompiles.ts'
import type { GasSettlement } from '#ethereum/revm/evm-values.ts'
import type { RunWatcher } from '#ethereum/revm/run-watcher.ts'
import type { TraceOutput } from '#replica/rpc/view/trace-output.ts'

/** The traced transaction and its location in a block. A traced call has no location. */
export interface TracedTransaction extends EvmVersion {
  readonly gas: bigint
  readonly location?: {
    readonly header: Header
    readonly hash: Uint8Array
    readonly index: number
  }
  /** The number of logs that the block's earlier transactions emitted. Default: 0. */
  readonly logsBefore?: number
  /** The block on which a call runs. */
  readonly callHeader?: Header
  /** The node's dialect. Default: geth's. */
  readonly dialect?: Dialect | undefined
}

/** The result of executing the transaction. */
export interface TracedResult {
  readonly gasUsed: bigint
  readonly settlement: GasSettlement
  readonly isFailed: boolean
  /** The return data or revert data. */
  readonly output: Uint8Array
}

/** Observes the execution of one transaction or call through `watcher`, and then writes the result. */
export interface Tracer {
  readonly watcher: RunWatcher
  /** Finishes writing the tracer's result, which is a single JSON value. */
  write(result: TracedResult): void
}

export interface TracerDeps extends TraceOutput {
  readonly traced: TracedTransaction
  /** Set inside a muxTracer, where a tracer must write nothing before its result. */
  readonly isNested?: boolean
}
