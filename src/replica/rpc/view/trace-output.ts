/**
 * Where the JSON of a trace goes: into memory, and from there into a spool if it is long. The answer begins
 * when the trace is whole. So a trace that is too long is an error that names its limit, never a shorter
 * trace.
 */
import { release } from '#lib/bytes.ts'
import { EncodedResult } from '#rpc/answer.ts'
import { JsonBytes } from '#rpc/encode/json-bytes.ts'
import { failed } from '#rpc/errors.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import type { AnswerContext } from './answer-context.ts'
import { ResultPage } from './result-page.ts'

const HELD_BYTES_MAX = replicaRpcLimits.traceBytesMax.value
const STEPS_BYTES_MAX = replicaRpcLimits.traceStepsBytesMax.value
/** Finished trace output held in memory; the rest is spooled to a file. */
const UNSPOOLED_BYTES_MAX = 15 * 1024 * 1024
const SPOOL_BYTES_MAX = replicaRpcLimits.spoolBytesMax.value

/** Counts what a trace takes. Each function throws an RpcFailure above a limit. */
export interface Budget {
  /** A tracer holds this much memory until it writes its result. */
  take(bytes: number): void
  /** A tracer has written this much while its transaction runs. */
  wrote(bytes: number): void
  /** The trace of a transaction is written, and its tracer holds nothing any more. */
  ended(): void
}

export interface TraceOutput {
  readonly out: JsonBytes
  readonly budget: Budget
}

/** A result whose JSON is in a spool. */
export class SpooledResult {
  readonly name: string

  constructor(name: string) {
    this.name = name
  }
}

export type TraceResult = EncodedResult | ResultPage | SpooledResult

/** The result of a call in a batch stays in memory, because a batch is sent whole. @throws what `write` throws */
export function writeTrace(
  { paging, spools, client }: Pick<AnswerContext, 'paging' | 'spools' | 'client'>,
  write: (output: TraceOutput) => void,
): TraceResult {
  const out = new JsonBytes()
  if (paging === undefined || spools === undefined) {
    write({ out, budget: createBudget() })
    return new EncodedResult(out.view())
  }
  let name: string | undefined
  const spooled = createBudget(SPOOL_BYTES_MAX)
  const spill = (): void => {
    spooled.take(out.length)
    name ??= spools.create(client)
    if (!spools.append(name, out.view()))
      throw failed('limit', 'this replica has no room on its disk for a long trace now, try again')
    out.restart()
  }
  try {
    write({ out, budget: createSpillingBudget(() => out.length > UNSPOOLED_BYTES_MAX && spill()) })
    // As a page, the bytes go from thread to thread without a copy.
    if (name === undefined) return new ResultPage(out.view(), undefined)
    spill()
    return new SpooledResult(name)
  } catch (thrown) {
    if (name !== undefined) spools.drop(name)
    throw thrown
  } finally {
    if (name !== undefined) release(new Uint8Array(out.view().buffer))
  }
}

/** For traces that all stay in memory. */
export function createBudget(bytesMax: number = HELD_BYTES_MAX): Budget {
  let taken = 0
  const take = (bytes: number): void => {
    taken += bytes
    if (taken <= bytesMax) return
    throw failed(
      'tooLarge',
      `the trace takes more than ${bytesMax} bytes: trace a single transaction, or leave out memory, stack or subcalls`,
    )
  }
  return { take, wrote: take, ended() {} }
}

/** Each transaction has limits of its own. */
function createSpillingBudget(spillIfLong: () => void): Budget {
  let held = createBudget()
  let steps = createBudget(STEPS_BYTES_MAX)
  return {
    take: (bytes) => held.take(bytes),
    wrote(bytes) {
      steps.take(bytes)
      spillIfLong()
    },
    ended() {
      held = createBudget()
      steps = createBudget(STEPS_BYTES_MAX)
      spillIfLong()
    },
  }
}
