/**
 * Bounds the size of a trace before the node is asked for it. No parameter limits the memory of a node's call
 * tracer. So the replica first runs the caller's calls as portable calls, and counts what a tracer would
 * write. A portable call runs the same way on the node, so the size measured here is a bound there too.
 */
import { StagedState } from '#ethereum/chain/delta/staged-state.ts'
import { complete } from '#base/lib/steps.ts'
import type { RunWatcher, TouchedAccount } from '#ethereum/revm/run-watcher.ts'
import type { MissingOutcome } from '#ethereum/evm/pre-check.ts'
import { changesOfTouched } from '#ethereum/evm/trace/touched-changes.ts'
import {
  type GuardContext,
  type GuardedRun,
  type Refusal,
  REFUSALS,
  runPrepared,
  SERVED_MAX,
} from './guard.ts'
import type { GuardedBlock } from './guarded-block.ts'
import { type PortableRequest, type PreparedCall, prepareCall } from './request.ts'

/**
 * The most JSON that a tracer writes for a call frame, a log, an account or a slot, apart from their data.
 */
const ENTRY_BYTES = 512
/** The most that `erc7562Tracer` writes for one access to a slot or to code. It lists them anew in each frame. */
const ACCESS_BYTES = 160
/** The JSON that `erc7562Tracer` writes for each opcode that a frame has used. */
const OPCODE_BYTES = 20
/** The gas that geth gives a traced call if it has no gas cap. An `eth_call` gets twice as much. */
const UNCAPPED_TRACE_GAS = 2n ** 63n - 1n

class TooLarge extends Error {
  override name = 'TooLarge'
}

/**
 * Runs calls in sequence, each on the state that the earlier ones leave. All have the same overrides, which
 * apply once.
 *
 * @param context.bytesMax the most JSON that any one tracer may write
 * @returns the runs, or the reason why one of the calls is not portable or the trace is too large
 * @throws Fault wasm/trap, and anything that `view` or `pace` throws
 */
export function runWithinSize(
  requests: readonly PortableRequest[],
  block: GuardedBlock,
  context: GuardContext & { readonly bytesMax: number },
): GuardedRun[] | Refusal | MissingOutcome {
  try {
    return runInSequence(requests, block, context)
  } catch (error) {
    if (error instanceof TooLarge) return REFUSALS.size
    throw error
  }
}

function runInSequence(...[requests, block, context]: Parameters<typeof runWithinSize>) {
  const meter = createMeter(context.bytesMax)
  const runs: GuardedRun[] = []
  let shared: (PreparedCall['overridden'] & { readonly view: StagedState }) | undefined
  let gasSpent = 0n

  for (const request of requests) {
    // Refuse a limit above the node's cap, because not every tracing method lowers it to the cap.
    if ((request.call.gas ?? 0n) > block.gasCap) return REFUSALS.gas

    const own = prepareCall(request, block, context.view)
    if (own === undefined) return REFUSALS.request
    if ('kind' in own) return own
    shared ??= { ...own.overridden, view: new StagedState(own.overridden.view) }

    const touched: TouchedAccount[] = []
    const watcher = meter.watch(touched)
    const run = complete(runPrepared({ ...own, overridden: shared }, block, { ...context, watcher }))
    if (run.kind !== 'ran') return run

    // Refuse a call that depends on its gas if the node may trace it with less than it had here.
    const observesGas = run.usage.readsGas || run.usage.halts
    if (observesGas && run.gas > UNCAPPED_TRACE_GAS) return REFUSALS.gas

    // With several calls, refuse any that depends on its gas or has fees. The node may share one gas cap
    // among the calls, and a call may notice the fees that an earlier one paid.
    if (requests.length > 1 && observesGas) return REFUSALS.gas
    if (requests.length > 1 && own.feeCap > 0n) return REFUSALS.value
    gasSpent += run.outcome.gasSpent
    if (gasSpent > SERVED_MAX.gas) return REFUSALS.size

    shared.view.apply(changesOfTouched(touched))
    runs.push(run)
  }
  return runs
}

/**
 * Creates a meter whose watchers throw `TooLarge` once the trace exceeds `bytesMax`. It counts everything
 * that any built-in tracer records, whichever tracer the caller has chosen.
 */
function createMeter(bytesMax: number) {
  let bytes = 0
  const add = (moreBytes: number): void => {
    bytes += moreBytes
    if (bytes > bytesMax) throw new TooLarge()
  }
  const count = (dataBytes: number, entries = 1): void => add(2 * dataBytes + entries * ENTRY_BYTES)

  const watch = (touched: TouchedAccount[]): RunWatcher => ({
    frames: {
      enter: ({ input }) => count(input.length),
      exit: ({ output }) => count(output.length, 0),
      log: ({ data }) => count(data.length),
    },
    opcodes: {
      count: () => add(OPCODE_BYTES),
      slot: () => add(ACCESS_BYTES),
      codeAccess: () => add(ACCESS_BYTES),
      codeSize: () => add(ACCESS_BYTES),
    },
    preimage: (_hash, preimage) => count(preimage.length),
    touched: {
      hasCodes: true,
      account(account) {
        count(account.before.code.length + account.after.code.length, 1 + account.slots.length)
        touched.push(account)
      },
    },
  })
  return { watch }
}
