/**
 * geth's erc7562Tracer (eth/tracers/native/erc7562.go): outputs a transaction's call frames, each with the opcodes,
 * slots and contracts that it used. An ERC-4337 bundler checks these against the validation rules of ERC-7562.
 */
import { FAILED_DEPOSIT } from '#ethereum/evm/error-text/halt-text.ts'
import { compareBytes, type Hex, toHex } from '#base/lib/bytes.ts'
import { JSON_TEXT, type JsonBytes } from '#ethereum/rpc/encode/json-bytes.ts'
import type { OpcodeWatcher } from '#ethereum/revm/run-watcher.ts'
import type { TraceBudget } from '#replica/rpc/view/trace-output.ts'
import { type Frame, type FrameTree, watchFrames } from './call-frames.ts'
import { writeCall, writeList, writeLog } from './call-tracer.ts'
import { nameOf } from './frame-names.ts'
import { collectPreimages } from './small-tracers.ts'
import type { Tracer, TracerDeps } from './tracer.ts'

export interface Erc7562TracerConfig {
  /** The opcodes that `usedOpcodes` omits, in place of the default ones. GAS cannot be omitted. */
  readonly ignoredOpcodes?: readonly number[] | undefined
  readonly withLog?: boolean
}

const SLOAD = 0x54
const SSTORE = 0x55
const GAS = 0x5a
const TLOAD = 0x5c
const PUSH0 = 0x5f
const SWAP16 = 0x9f
/** ADD, MUL, SUB, DIV, the comparisons, AND, OR, NOT, SHL, SHR and POP, and every PUSH, DUP and SWAP. */
const IGNORED_BY_DEFAULT: ReadonlySet<number> = new Set([
  0x01, 0x02, 0x03, 0x04, 0x10, 0x11, 0x12, 0x13, 0x14, 0x15, 0x16, 0x17, 0x19, 0x1b, 0x1c, 0x50,
  ...Array.from({ length: SWAP16 - PUSH0 + 1 }, (_, i) => PUSH0 + i),
]) // biome-ignore format: one table

/** Heap sizes of an empty `Usage`, of the count of one opcode, and of one slot or address. */
const USAGE_BYTES = 1_500
const COUNT_BYTES = 60
const ENTRY_BYTES = 300

/** What the instructions of one frame used, excluding those of its subcalls. */
class Usage {
  /** The value of each slot that the frame read before it wrote to it. */
  readonly reads = new Map<Hex, readonly [Hex]>()
  readonly writes = new Map<Hex, number>()
  readonly transientReads = new Map<Hex, number>()
  readonly transientWrites = new Map<Hex, number>()
  readonly codeAccesses: Hex[] = []
  readonly opcodes = new Map<number, number>()
  /** The size of each contract when the frame first referenced it, and the opcode that did so. */
  readonly contracts = new Map<Hex, { readonly contractSize: number; readonly opcode: number }>()
}

export function createErc7562Tracer(
  { ignoredOpcodes, withLog = false }: Erc7562TracerConfig,
  { traced, budget, out }: TracerDeps,
): Tracer {
  const tree = watchFrames(traced, { hasCalls: true, hasLogs: withLog }, budget)
  const ignored = ignoredOpcodes === undefined ? IGNORED_BY_DEFAULT : new Set(ignoredOpcodes)
  const { usages, opcodes } = watchUsage(tree, ignored, budget)
  const { preimages, preimage } = collectPreimages(budget)

  const writeFrame = (frame: Frame, isRoot = false): void => {
    writeCall(out, frame)
    if (frame.logs.length > 0) writeList(out.text(',"logs":'), frame.logs, writeLog)
    if (frame.value !== undefined) out.text(',"value":').integer(frame.value)
    writeUsage(out, usages.get(frame))

    // As in geth, the top frame is never marked as out of gas.
    out.text(`,"outOfGas":${frame.isOutOfGas && !isRoot}`)
    if (isRoot && preimages.size > 0)
      writeList(out.text(',"keccak":'), [...preimages.values()].sort(compareBytes), (_, one) => out.hex(one))
    if (frame.calls.length > 0) writeList(out.text(',"calls":'), frame.calls, (_, call) => writeFrame(call))
    out.text(`,"type":"${nameOf(frame.opcode)}"}`)
  }

  return {
    watcher: { frames: tree.frames, opcodes, preimage },
    write({ gasUsed }) {
      const root = tree.root()
      if (root === undefined) {
        out.put(JSON_TEXT.null)
        return
      }

      root.gasUsed = gasUsed
      if (root.error === FAILED_DEPOSIT) writeFailedDeposit(out, root)
      else writeFrame(root, true)
    },
  }
}

/** Creates an opcode watcher that records the `Usage` of each frame of the tree. */
function watchUsage(tree: FrameTree, ignored: ReadonlySet<number>, budget: TraceBudget) {
  const usages = new Map<Frame | undefined, Usage>()
  const current = (): Usage => {
    const frame = tree.current()
    let usage = usages.get(frame)
    if (usage === undefined) {
      budget.reserve(USAGE_BYTES)
      usage = new Usage()
      usages.set(frame, usage)
    }
    return usage
  }

  const opcodes: OpcodeWatcher = {
    count(opcode, times) {
      if (ignored.has(opcode) && opcode !== GAS) return
      const counts = current().opcodes
      if (!counts.has(opcode)) budget.reserve(COUNT_BYTES)
      counts.set(opcode, (counts.get(opcode) ?? 0) + times)
    },
    slot(opcode, key, value) {
      const { reads, writes, transientReads, transientWrites } = current()
      const slot = toHex(key)
      if (opcode === SLOAD) {
        if (reads.has(slot) || writes.has(slot)) return
        budget.reserve(ENTRY_BYTES)
        reads.set(slot, [toHex(value)])
        return
      }

      let counts = transientWrites
      if (opcode === SSTORE) counts = writes
      else if (opcode === TLOAD) counts = transientReads
      if (!counts.has(slot)) budget.reserve(ENTRY_BYTES)
      counts.set(slot, (counts.get(slot) ?? 0) + 1)
    },
    codeAccess(address) {
      budget.reserve(ENTRY_BYTES)
      current().codeAccesses.push(toHex(address))
    },
    codeSize(opcode, address, contractSize) {
      const { contracts } = current()
      const name = toHex(address)
      if (contracts.has(name)) return
      budget.reserve(ENTRY_BYTES)
      contracts.set(name, { contractSize, opcode })
    },
  }
  return { usages, opcodes }
}

/** Writes an OP Stack deposit transaction that has failed, for which op-geth reports only the gas. */
function writeFailedDeposit(out: JsonBytes, { gas, gasUsed }: Frame): void {
  const nobody = new Uint8Array(20)
  out.text('{"from":').hex(nobody).text(',"gas":').integer(gas).text(',"gasUsed":').integer(gasUsed)
  writeUsage(out.text(',"to":').hex(nobody).text(',"input":"0x"'))
  out.text(',"outOfGas":false,"type":"STOP"}')
}

const NO_USAGE = new Usage()

function writeUsage(out: JsonBytes, usage = NO_USAGE): void {
  writeMap(out.text(',"accessedSlots":{"reads":'), usage.reads)
  writeMap(out.text(',"writes":'), usage.writes)
  writeMap(out.text(',"transientReads":'), usage.transientReads)
  writeMap(out.text(',"transientWrites":'), usage.transientWrites)

  out.text('},"extCodeAccessInfo":').text(JSON.stringify(usage.codeAccesses))
  const counts = [...usage.opcodes].map(([opcode, count]) => [`0x${opcode.toString(16)}`, count] as const)
  writeMap(out.text(',"usedOpcodes":'), counts)
  writeMap(out.text(',"contractSize":'), usage.contracts)
}

/** Writes an object with sorted keys, as Go writes a map. */
function writeMap(out: JsonBytes, map: Iterable<readonly [string, unknown]>): void {
  out.text('{')
  for (const [i, [key, value]] of [...map].sort(([a], [b]) => (a < b ? -1 : 1)).entries())
    out.text(`${i === 0 ? '' : ','}"${key}":${JSON.stringify(value)}`)
  out.text('}')
}
