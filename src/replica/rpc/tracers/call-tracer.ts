/** geth's callTracer (eth/tracers/native/call.go): outputs a transaction's call frames as a nested tree. */
import { JSON_TEXT, type JsonBytes, memberNames } from '#ethereum/rpc/encode/json-bytes.ts'
import { revertReason } from '#ethereum/rpc/encode/revert.ts'
import { type GasSettlement, SPEC } from '#ethereum/revm/evm-values.ts'
import { type Frame, type FrameLog, isCreation, REVERTED, stateGasText, watchFrames } from './call-frames.ts'
import { nameOf } from './frame-names.ts'
import type { Tracer, TracerDeps } from './tracer.ts'
import { FAILED_DEPOSIT } from '#ethereum/evm/error-text/halt-text.ts'

const N = memberNames(
  'gas', 'gasUsed', 'to', 'input', 'output', 'error', 'revertReason', 'calls', 'logs', 'value', 'topics', 'data', 'index', 'position',
  'regularGasUsed', 'stateGasUsed', 'gasRefund', 'stateGasReservoir',
) // biome-ignore format: one table

export interface CallTracerConfig {
  readonly onlyTopCall?: boolean
  readonly withLog?: boolean
}

export function createCallTracer(
  { onlyTopCall = false, withLog = false }: CallTracerConfig,
  { traced, budget, out }: TracerDeps,
): Tracer {
  const tree = watchFrames(traced, { hasCalls: !onlyTopCall, hasLogs: withLog }, budget)
  return {
    watcher: tree,
    write({ gasUsed, settlement }) {
      const root = tree.root()
      if (root === undefined) {
        out.put(JSON_TEXT.null)
        return
      }

      root.gasUsed = gasUsed
      if (root.error === FAILED_DEPOSIT) writeFailedDeposit(out, root)
      else writeFrame(out, root, traced.spec >= SPEC.amsterdam ? { settlement } : undefined)
    },
  }
}

/** Writes an OP Stack deposit transaction that has failed, for which op-geth reports only the gas. */
function writeFailedDeposit(out: JsonBytes, { gasUsed, error }: Frame): void {
  out.text('{"from":').hex(new Uint8Array(20)).put(N.gas).integer(0).put(N.gasUsed).integer(gasUsed)
  out.text(`,"input":"0x","error":"${error}","type":"STOP"}`)
}

/**
 * Marks a frame that reports state gas, the gas for growing the state, as all do from Amsterdam on
 * (EIP-8037). The top frame shows the transaction's `settlement` in place of its own gas: the regular gas,
 * state gas and refund with which the transaction has ended.
 */
interface StateGas {
  readonly settlement?: GasSettlement
}

function writeFrame(out: JsonBytes, frame: Frame, stateGas: StateGas | undefined): void {
  const { opcode, value, calls, logs } = frame
  writeCall(out, frame)
  if (calls.length > 0) writeList(out.put(N.calls), calls, (_, call) => writeFrame(out, call, stateGas && {}))
  if (logs.length > 0) writeList(out.put(N.logs), logs, writeLog)
  if (value !== undefined) out.put(N.value).integer(value)

  if (stateGas !== undefined) {
    const { regular = frame.regularGasUsed, state = frame.stateGasUsed, refund } = stateGas.settlement ?? {}
    out
      .put(N.regularGasUsed)
      .integer(regular)
      .put(N.stateGasUsed)
      .text(`"${stateGasText(state)}"`)
    if (refund !== undefined) out.put(N.gasRefund).integer(refund)
    out.put(N.stateGasReservoir).integer(frame.reservoir)
  }

  out.text(',"type":"').text(nameOf(opcode)).text('"}')
}

/** Opens the object of a frame, and writes its arguments and its outcome. */
export function writeCall(
  out: JsonBytes,
  { opcode, from, to, gas, gasUsed, input, output, error }: Frame,
): void {
  const reason = error === REVERTED ? revertReason(output) : undefined
  out.text('{"from":').hex(from).put(N.gas).integer(gas).put(N.gasUsed).integer(gasUsed)
  if (!isCreation(opcode) || error === undefined) out.put(N.to).hex(to)
  out.put(N.input).hex(input)
  if (output.length > 0) out.put(N.output).hex(output)
  if (error !== undefined) out.put(N.error).text(JSON.stringify(error))
  if (reason !== undefined && reason !== '') out.put(N.revertReason).text(JSON.stringify(reason))
}

export function writeLog(out: JsonBytes, { address, topics, data, index, position }: FrameLog): void {
  out.put(JSON_TEXT.address).hex(address)
  writeList(out.put(N.topics), topics, (_, topic) => out.hex(topic))
  out.put(N.data).hex(data)
  if (index !== undefined) out.put(N.index).integer(index)
  out.put(N.position).integer(position).put(JSON_TEXT.close)
}

/** Writes a JSON array, calling `write` for each item. */
export function writeList<T>(
  out: JsonBytes,
  items: readonly T[],
  write: (out: JsonBytes, item: T) => void,
): void {
  out.put(JSON_TEXT.openList)
  for (const [i, item] of items.entries()) {
    if (i > 0) out.put(JSON_TEXT.comma)
    write(out, item)
  }
  out.put(JSON_TEXT.closeList)
}
