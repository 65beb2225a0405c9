/**
 * Buffers a trace's JSON in memory, and spills it to a spool file if it grows large. The response starts only
 * once the trace is complete, so an oversized trace fails with an error that states the limit instead of
 * being truncated.
 *
 * Only --max-response-size and the free memory limit a trace, because the inputs and outputs of its call frames spill
 * to a second file. If the tracer's other data does not fit in memory, a mined transaction goes to a node. A caller's
 * own call fails, so that nobody can make a node build what a replica could not hold.
 */
import { EncodedResult } from '#ethereum/rpc/server/response.ts'
import type { JsonBytes } from '#ethereum/rpc/encode/json-bytes.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { ForwardRequired, type RpcContext } from './rpc-context.ts'
import { ResultPage } from './result-page.ts'
import { SpillBuffer, type SpillState } from '#ethereum/rpc/server/spill-buffer.ts'
import { type SizeLimit, traceTooLarge } from '#ethereum/rpc/server/size-errors.ts'
import type { Spool } from '#base/io/storage/spools.ts'

const HELD_BYTES_MAX = replicaRpcLimits.traceBytesMax.value
/** The most finished trace output that is held in memory. The rest is spooled to a file. */
export const UNSPOOLED_BYTES_MAX = 15 * 1024 * 1024
/**
 * The most inputs and outputs of one transaction's call frames that are held in memory, and the size of the
 * writes that spill further ones.
 */
const UNSPOOLED_DATA_BYTES_MAX = 8 * 1024 * 1024
const DATA_WRITE_BYTES = 1024 * 1024
/** The estimated memory of the getter that replaces spilled data. Data up to this size is not spilled. */
const GETTER_BYTES = 512
/** How much a tracer may grow between two checks of the free memory. */
export const CHECK_EVERY_BYTES = 16 * 1024 * 1024

/** Accounts for the size of a trace. Each method throws an `RpcFailure` above a limit. */
export interface TraceBudget {
  /** Charges for memory that a tracer holds until it writes its result. */
  reserve(bytes: number): void
  /**
   * Charges for the data in `owner[key]`. It may be moved to disk, and the property is then a getter that works until
   * the transaction ends. A tracer must therefore write its frames one at a time.
   */
  hold<K extends string>(owner: Readonly<Record<K, Uint8Array>>, key: K): void
  /** Signals that a transaction's trace is written and its tracer holds no more memory. */
  endTransaction(): void
}

export interface TraceOutput {
  readonly out: JsonBytes
  readonly budget: TraceBudget
}

/** A result whose JSON is in a spool file. */
export class SpooledResult {
  readonly spool: Spool

  constructor(spool: Spool) {
    this.spool = spool
  }
}

export type TraceResult = EncodedResult | ResultPage | SpooledResult

export type OutputContext = Pick<RpcContext, 'paging' | 'spools' | 'hasFreeMemory' | 'callerKey'>

/** Whether mined transactions are traced, or the caller's own calls. */
type Traced = 'mined' | 'calls'

/**
 * Runs `write` and returns its output, spooled to disk if it is large. In a batch the output stays in memory,
 * because a batch response is sent in one piece.
 *
 * @param options.resumed the output of an earlier run of the call, which has paused, and to which `write`
 * appends
 * @throws whatever `write` throws
 */
export function writeTrace(
  context: OutputContext,
  write: (output: TraceOutput, buffer: SpillBuffer) => void,
  { of = 'mined', resumed }: { readonly of?: Traced; readonly resumed?: SpillState | undefined } = {},
): TraceResult {
  const { paging, callerKey } = context

  // Spool only if the result may be sent in pieces (`paging`), which is not so in a batch.
  const spools = paging && context.spools
  const { bytesMax, limit } = responseLimitOf(context)
  const check = (length: number): void => requireAtMost(length, bytesMax, limit)
  const buffer = new SpillBuffer({ spools, callerKey, check, heldBytesMax: UNSPOOLED_BYTES_MAX }, resumed)
  const budget = createSpillingBudget(context, of)

  try {
    write({ out: buffer.out, budget }, buffer)
    const { spool, rest } = buffer.finish()
    if (spool !== undefined) return new SpooledResult(spool)
    // Returned as a page, the bytes are transferred between threads without a copy.
    return spools ? new ResultPage(rest, undefined) : new EncodedResult(rest)
  } finally {
    budget.endTransaction()
    buffer.drop()
  }
}

/** Returns the size that a call's result may have, and the limit that sets it. */
export function responseLimitOf({ paging, spools }: OutputContext): { bytesMax: number; limit: SizeLimit } {
  if (paging === undefined || spools === undefined) return { bytesMax: HELD_BYTES_MAX, limit: 'unstreamed' }
  return { bytesMax: spools.responseBytesMax, limit: 'option' }
}

/** Creates a budget with a fixed limit for each transaction, for a thread that cannot spool. */
export function createTraceBudget(heldBytesMax: number = HELD_BYTES_MAX): TraceBudget {
  let held = 0
  const reserve = (bytes: number): void => {
    held += bytes
    requireAtMost(held, heldBytesMax, 'unstreamed')
  }

  return {
    reserve,
    hold: (owner, key) => reserve(2 * owner[key].length), // the data is written as hex
    endTransaction() {
      held = 0
    },
  }
}

/** Creates a budget that spills large data to disk, and lets a tracer grow while memory is free. */
function createSpillingBudget({ spools, callerKey, hasFreeMemory }: OutputContext, of: Traced): TraceBudget {
  if (spools === undefined) return createTraceBudget()

  /** The memory that the tracer holds, and how much it may hold before the free memory is checked again. */
  let held = 0
  let granted = HELD_BYTES_MAX
  /** The total size of the frames' inputs and outputs, whether spilled or not. */
  let dataBytes = 0
  let spilled: SpillBuffer | undefined

  const reserve = (bytes: number): void => {
    held += bytes
    if (held <= granted) return

    // Require free memory in proportion to what the tracer holds, because writing the result will need that much.
    if (!hasFreeMemory?.(held / 2)) {
      const failure = traceTooLarge(granted, 'memory')
      throw of === 'calls' ? failure : new ForwardRequired({ reason: 'low_memory', error: failure.error })
    }
    granted = held + CHECK_EVERY_BYTES
  }

  return {
    reserve,
    hold(owner, key) {
      const { length } = owner[key]
      dataBytes += length
      requireAtMost(2 * dataBytes, spools.responseBytesMax, 'option') // the data is written as hex
      if (length <= GETTER_BYTES || dataBytes <= UNSPOOLED_DATA_BYTES_MAX) return reserve(length)

      // Move the data to disk, and replace the property with a getter that reads it back.
      reserve(GETTER_BYTES)
      spilled ??= new SpillBuffer({ spools, callerKey, heldBytesMax: DATA_WRITE_BYTES })
      const data = spilled
      const offset = data.length
      data.out.raw(owner[key])
      Object.defineProperty(owner, key, { get: () => data.readAt(offset, length) })
    },
    endTransaction() {
      spilled?.drop()
      spilled = undefined
      held = 0
      granted = HELD_BYTES_MAX
      dataBytes = 0
    },
  }
}

function requireAtMost(bytes: number, bytesMax: number, limit: SizeLimit): void {
  if (bytes > bytesMax) throw traceTooLarge(bytesMax, limit)
}
