/**
 * geth's flatCallTracer (eth/tracers/native/call_flat.go): outputs a transaction's call frames as a flat list
 * in Parity's format.
 */
import { FRAME_OPCODE } from '#ethereum/revm/run-watcher.ts'
import { precompilesOf } from '#ethereum/evm/precompiles.ts'
import { toHex } from '#base/lib/bytes.ts'
import { type Json, quantityText } from '#ethereum/rpc/encode/encode.ts'
import { type Frame, isCreation, REVERTED, watchFrames } from './call-frames.ts'
import { nameOf, parityTypeOf } from './frame-names.ts'
import type { TracedTransaction, Tracer, TracerDeps } from './tracer.ts'

export interface FlatCallTracerConfig {
  readonly convertParityErrors?: boolean
  readonly includePrecompiles?: boolean
}

/** Creates the tracer. Unless `includePrecompiles` is set, it omits each CALL and STATICCALL to a precompile. */
export function createFlatCallTracer(
  { convertParityErrors = false, includePrecompiles = false }: FlatCallTracerConfig,
  { traced, budget, out }: TracerDeps,
): Tracer {
  const isHidden = ({ opcode, to }: Frame): boolean =>
    (opcode === FRAME_OPCODE.call || opcode === FRAME_OPCODE.staticCall) &&
    precompilesOf(traced).has(toHex(to))
  const keeps = (frame: Frame): boolean => includePrecompiles || !isHidden(frame)
  const tree = watchFrames(traced, { hasCalls: true, hasLogs: false, keeps }, budget)

  return {
    watcher: tree,
    write({ gasUsed }) {
      const root = tree.root()
      out.text('[')
      if (root !== undefined)
        flatten({ ...root, gasUsed }, [], { location: locationOf(traced), convertParityErrors, out })
      out.text(']')
    },
  }
}

type FlatTrace = Readonly<Record<string, Json | undefined>>

interface FlattenState {
  readonly location: ReturnType<typeof locationOf>
  readonly convertParityErrors: boolean
  /** The output in pre-order: each frame precedes its subcalls. */
  readonly out: TracerDeps['out']
}

function flatten(frame: Frame, traceAddress: readonly number[], flat: FlattenState): void {
  writeFrame(frame, traceAddress, flat)
  for (const [i, call] of frame.calls.entries()) flatten(call, [...traceAddress, i], flat)
}

function writeFrame(frame: Frame, traceAddress: readonly number[], flat: FlattenState): void {
  const { error, calls, opcode } = frame
  const hasResult = opcode !== FRAME_OPCODE.selfDestruct && (error === undefined || error === REVERTED)
  const { blockHash, blockNumber, transactionHash, transactionPosition } = flat.location

  const trace: FlatTrace = {
    action: actionOf(frame, traceAddress.length === 0),
    blockHash,
    blockNumber,
    ...(error !== undefined && { error: flat.convertParityErrors ? parityError(error) : error }),
    ...(hasResult && { result: resultOf(frame) }),
    subtraces: calls.length,
    traceAddress,
    transactionHash,
    transactionPosition,
    type: parityTypeOf(opcode),
  }
  flat.out.text(traceAddress.length === 0 ? '' : ',').text(JSON.stringify(trace))
}

function actionOf({ opcode, from, to, gas, input, value }: Frame, isRoot: boolean): Json {
  if (opcode === FRAME_OPCODE.selfDestruct)
    return { address: toHex(from), balance: quantityText(value ?? 0n), refundAddress: toHex(to) }

  const name = nameOf(opcode).toLowerCase()
  const paid = value === undefined && isRoot ? {} : { value: quantityText(value ?? 0n) }
  const sent = { from: toHex(from), gas: quantityText(gas), ...paid }
  return isCreation(opcode)
    ? { creationMethod: name, ...sent, init: toHex(input) }
    : { callType: name, ...sent, input: toHex(input), to: toHex(to) }
}

function resultOf({ opcode, to, gasUsed, output, error }: Frame): Json {
  const used = { gasUsed: quantityText(gasUsed) }
  if (!isCreation(opcode)) return { ...used, output: toHex(output) }
  return { ...(error === undefined && { address: toHex(to) }), code: toHex(output), ...used }
}

function locationOf({ location }: TracedTransaction) {
  return {
    blockHash: location?.header.hash ?? null,
    blockNumber: location?.header.number ?? 0,
    transactionHash: location === undefined ? null : toHex(location.hash),
    transactionPosition: location?.index ?? 0,
  }
}

/** Parity's error texts, by geth's whole message. */
const PARITY_ERRORS: Readonly<Record<string, string>> = {
  'contract creation code storage out of gas': 'Out of gas',
  'out of gas': 'Out of gas',
  'gas uint64 overflow': 'Out of gas',
  'max code size exceeded': 'Out of gas',
  'invalid jump destination': 'Bad jump destination',
  [REVERTED]: 'Reverted',
  'return data out of bounds': 'Out of bounds',
  'stack limit reached 1024 (1023)': 'Out of stack',
  'precompiled failed': 'Built-in failed',
  'invalid input length': 'Built-in failed',
}
/** Parity's error texts, by the start of geth's message. */
const PARITY_ERRORS_BY_START = [
  ['out of gas:', 'Out of gas'],
  ['invalid opcode:', 'Bad instruction'],
  ['stack underflow', 'Stack underflow'],
] as const

function parityError(error: string): string {
  const byStart = PARITY_ERRORS_BY_START.find(([start]) => error.startsWith(start))
  return PARITY_ERRORS[error] ?? byStart?.[1] ?? error
}
