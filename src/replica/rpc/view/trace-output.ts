/**
 * Buffers a trace's JSON in memory, and spills it to a spool file if it grows large. The response starts only
 * once the trace is complete, so an oversized trace fails with an error that states the limit instead of
 * being truncated.
 */
import { release } from '#lib/bytes.ts'
import { EncodedResult } from '#rpc/response.ts'
import { JsonBytes } from '#rpc/encode/json-bytes.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import type { RpcContext } from './rpc-context.ts'
import { ResultPage } from './result-page.ts'
import { retryFailure } from '#rpc/retry-reasons.ts'
import { traceTooLarge } from '#rpc/size-errors.ts'

const HELD_BYTES_MAX = replicaRpcLimits.traceBytesMax.value
const STEPS_BYTES_MAX = replicaRpcLimits.traceStepsBytesMax.value
/** Finished trace output held in memory; the rest is spooled to a file. */
const UNSPOOLED_BYTES_MAX = 15 * 1024 * 1024
const SPOOL_BYTES_MAX = replicaRpcLimits.spoolBytesMax.value

/** Accounts for the size of a trace. Each method throws an `RpcFailure` above a limit. */
export interface TraceBudget {
  /** Charges for memory that a tracer holds until it writes its result. */
  reserve(bytes: number): void
  /** Charges for output that a tracer wrote while its transaction was running. */
  recordOutput(bytes: number): void
  /** Signals that a transaction's trace is written and its tracer holds no more memory. */
  endTransaction(): void
}

export interface TraceOutput {
  readonly out: JsonBytes
  readonly budget: TraceBudget
}

/** A result whose JSON is in a spool file. */
export class SpooledResult {
  readonly name: string

  constructor(name: string) {
    this.name = name
  }
}

export type TraceResult = EncodedResult | ResultPage | SpooledResult

/**
 * Runs `write` and returns its output, spooled to disk if it is large. In a batch the output stays in memory,
 * because a batch response is sent in one piece.
 *
 * @throws whatever `write` throws
 */
export function writeTrace(
  { paging, spools, client }: Pick<RpcContext, 'paging' | 'spools' | 'client'>,
  write: (output: TraceOutput) => void,
): TraceResult {
  const out = new JsonBytes()
  if (paging === undefined || spools === undefined) {
    write({ out, budget: createTraceBudget() })
    return new EncodedResult(out.view())
  }
  let name: string | undefined
  const spooled = createTraceBudget(SPOOL_BYTES_MAX)
  const spill = (): void => {
    spooled.reserve(out.length)
    name ??= spools.create(client)
    if (!spools.append(name, out.view())) throw retryFailure('trace_disk')
    out.reset()
  }
  try {
    write({ out, budget: createSpillingBudget(() => out.length > UNSPOOLED_BYTES_MAX && spill()) })
    // Returned as a page, the bytes are transferred between threads without a copy.
    if (name === undefined) return new ResultPage(out.view(), undefined)
    spill()
    return new SpooledResult(name)
  } catch (error) {
    if (name !== undefined) spools.drop(name)
    throw error
  } finally {
    if (name !== undefined) release(new Uint8Array(out.view().buffer))
  }
}

/** Creates a budget for traces that stay entirely in memory. It throws an `RpcFailure` above `bytesMax`. */
export function createTraceBudget(bytesMax: number = HELD_BYTES_MAX): TraceBudget {
  let taken = 0
  const take = (bytes: number): void => {
    taken += bytes
    if (taken <= bytesMax) return
    throw traceTooLarge(bytesMax)
  }
  return { reserve: take, recordOutput: take, endTransaction() {} }
}

/** Creates a budget whose limits apply to each transaction separately. */
function createSpillingBudget(spillIfLong: () => void): TraceBudget {
  let held = createTraceBudget()
  let steps = createTraceBudget(STEPS_BYTES_MAX)
  return {
    reserve: (bytes) => held.reserve(bytes),
    recordOutput(bytes) {
      steps.reserve(bytes)
      spillIfLong()
    },
    endTransaction() {
      held = createTraceBudget()
      steps = createTraceBudget(STEPS_BYTES_MAX)
      spillIfLong()
    },
  }
}
