/**
 * Builds the tree of a transaction's call frames, with geth's error messages (eth/tracers/native/call.go).
 */
import { inDialect } from '#ethereum/chain/dialect.ts'
import type { EvmLog } from '#ethereum/revm/evm-values.ts'
import {
  type EnteredFrame,
  FRAME_OPCODE,
  type ExitedFrame,
  type RunWatcher,
} from '#ethereum/revm/run-watcher.ts'
import { isOutOfGas, tracedHaltText } from '#ethereum/evm/error-text/halt-text.ts'
import type { TraceBudget } from '#replica/rpc/view/trace-output.ts'
import type { TracedTransaction } from './tracer.ts'

export const REVERTED = 'execution reverted'

export interface FrameLog extends EvmLog {
  /** The log's index within the block, unless the node's dialect has another or none. */
  readonly index: number | undefined
  /** The number of subcalls that the frame made before this log. */
  readonly position: number
}

export interface Frame extends EnteredFrame {
  readonly calls: Frame[]
  readonly logs: FrameLog[]
  gasUsed: bigint
  regularGasUsed: bigint
  stateGasUsed: bigint
  output: Uint8Array
  /** Undefined if the frame succeeded. */
  error: string | undefined
  isOutOfGas: boolean
}

export interface FrameTree {
  readonly frames: NonNullable<RunWatcher['frames']>
  /** Returns the top-level frame, once the transaction has run. */
  root(): Frame | undefined
  /** Returns the innermost frame that has not exited. */
  current(): Frame | undefined
}

export interface FrameOptions {
  /** Whether the tree includes subcalls. If false, it has only the top frame. */
  readonly hasCalls: boolean
  readonly hasLogs: boolean
  /** Called when a frame exits. Returning false omits it from its parent's calls. */
  readonly keeps?: (frame: Frame) => boolean
}

/**
 * Heap size of a frame and of a log, excluding their data. They take more space in a compute worker's heap
 * than in the final JSON.
 */
export const FRAME_BYTES = 1_300
const LOG_BYTES = 1_000

/**
 * Creates a watcher that builds the frame tree during execution, and charges its memory to `budget`, the
 * trace's size limit.
 */
export function watchFrames(
  traced: TracedTransaction,
  options: FrameOptions,
  budget: TraceBudget,
): FrameTree {
  let root: Frame | undefined
  const open: { readonly frame: Frame; readonly logsBefore: number }[] = []

  const hasIndex = !inDialect(traced.dialect, 'noLogIndex')
  const countsInTransaction = inDialect(traced.dialect, 'logIndexInTransaction')
  let logs = countsInTransaction ? 0 : (traced.logsBefore ?? 0)
  let exited: Frame | undefined

  /** Whether the tree includes frames at a depth, where the top frame has depth 1. */
  const isKept = (depth = open.length): boolean => options.hasCalls || depth === 1
  /** Whether the innermost open frame will be in the tree, and so counts against the budget. */
  const isHeld = (frame: Frame): boolean =>
    open.length === 1 || (isKept() && options.keeps?.(frame) !== false)
  const addLog = (log: EvmLog, frame: Frame | undefined, depth: number): void => {
    const index = logs++
    if (frame === undefined || frame.error !== undefined || !options.hasLogs || !isKept(depth)) return
    budget.reserve(LOG_BYTES + 2 * log.data.length)
    frame.logs.push({ ...log, index: hasIndex ? index : undefined, position: frame.calls.length })
  }

  return {
    root: () => root,
    current: () => open.at(-1)?.frame,
    frames: {
      enter(entered) {
        // The top frame includes the transaction's intrinsic gas.
        const gas = open.length === 0 ? traced.gas : entered.gas
        // List the members instead of spreading `entered`, because V8 adds the members after a spread one by
        // one, which costs more than executing most calls.
        const { opcode, from, to, value, reservoir, input } = entered
        const frame = {
          opcode,
          from,
          to,
          value,
          reservoir,
          input,
          gas,
          calls: [],
          logs: [],
          gasUsed: 0n,
          regularGasUsed: 0n,
          stateGasUsed: 0n,
          output: NO_BYTES,
          error: undefined,
          isOutOfGas: false,
        }

        open.push({ frame, logsBefore: logs })
        if (!isHeld(frame)) return
        budget.reserve(FRAME_BYTES)
        budget.hold(frame, 'input')
      },
      exit(left) {
        const last = open.at(-1)
        if (last === undefined) return

        const { frame, logsBefore } = last
        const parent = open.at(-2)?.frame

        finish(frame, left, traced.spec)
        if (isHeld(frame)) budget.hold(frame, 'output')
        open.pop()
        exited = frame

        if (frame.error !== undefined) {
          if (!countsInTransaction) logs = logsBefore
          clearLogs(frame)
        }

        if (parent === undefined) root = frame
        else if (options.hasCalls && options.keeps?.(frame) !== false) parent.calls.push(frame)
      },
      log: (log) => addLog(log, open.at(-1)?.frame, open.length),
      // A late log belongs to the frame that has just exited, such as Polygon's log of a fee.
      lateLog: (log) => addLog(log, exited, open.length + 1),
    },
  }
}

const NO_BYTES = new Uint8Array(0)

function finish(frame: Frame, left: ExitedFrame, spec: number): void {
  frame.gasUsed = left.gasUsed
  frame.regularGasUsed = left.regularGasUsed
  frame.stateGasUsed = left.stateGasUsed
  frame.error = errorOf(frame, left, spec)

  // Before Homestead, a creation that cannot pay for its code succeeds, with the reason `CodeNotStored`.
  frame.isOutOfGas = frame.error === undefined ? left.reason === 'CodeNotStored' : isOutOfGas(frame.error)
  if (left.kind !== 'halt') frame.output = left.output
}

function errorOf({ opcode }: Frame, left: ExitedFrame, spec: number): string | undefined {
  if (left.kind === 'success') return undefined
  if (left.kind === 'revert') return REVERTED
  return tracedHaltText(left, isCreation(opcode), spec)
}

/** Formats state gas, the gas for growing the state (EIP-8037), as a quantity. It may be negative. */
export function stateGasText(gas: bigint): string {
  return gas < 0n ? `-0x${(-gas).toString(16)}` : `0x${gas.toString(16)}`
}

export function isCreation(opcode: number): boolean {
  return opcode === FRAME_OPCODE.create || opcode === FRAME_OPCODE.create2
}

function clearLogs(frame: Frame): void {
  frame.logs.length = 0
  for (const call of frame.calls) clearLogs(call)
}
