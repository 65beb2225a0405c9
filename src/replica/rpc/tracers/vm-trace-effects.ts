/**
 * Writes the `vmTrace` of a dialect with `vmTraceEffects`, as reth 2.12 does. The EVM emits geth's form
 * (crates/evm/src/geth_vm_trace.rs), and this file rewrites that text as it arrives. The two forms differ in this:
 *
 * - The cost of a creation excludes the gas that it forwards.
 * - The memory of a call has only the bytes that the callee has returned.
 * - An instruction that runs out of gas costs all that was left, and one that halts otherwise its static gas.
 * - There are no fields for state gas.
 */
import { assert } from '#base/lib/assert.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { OPCODES } from '#ethereum/evm/portable/assemble.ts'
import { SPEC } from '#ethereum/revm/evm-values.ts'
import { type ExitedFrame, FRAME_OPCODE, type RunWatcher } from '#ethereum/revm/run-watcher.ts'
import { isCreation } from './call-frames.ts'
import { nameOf } from './frame-names.ts'
import { evm2ReasonOf } from './parity-halts.ts'

/** The parts of geth's form: a frame's start and end, an instruction up to its `sub`, an absent `sub`, and the effects. */
const PART =
  /(\{"code":"\w+","ops":\[)|(\]\})|,?\{"pc":(\d+),"cost":(\d+)(?:,"stateGasCost":-?\d+)?,"op":"([^"]+)","sub":|(null)|,"ex":(?:null|\{"used":(\d+)(?:,"stateUsed":\d+)?(,"push":\[[^\]]*\]),"mem":(null|\{[^}]*\})(,"store":(?:null|\{[^}]*\})\}))\}/y

const NO_CODE = '{"code":"0x","ops":['

/** The halts of an instruction that is not listed, because it has not begun to execute. */
const UNLISTED = /^(OpcodeNotFound|InvalidFEOpcode|NotActivated|Stack(Over|Under)flow)$/
/** The halts of a frame that has not started. Its `sub` is null. */
const REFUSED = /^(CallTooDeep|OutOfFunds|NonceOverflow)$/

/** The static gas of the instructions that can halt for another reason than their gas or the stack. Default: 0. */
const STATIC_GAS: Readonly<Record<string, number>> = {
  JUMP: 8, JUMPI: 10, RETURNDATACOPY: 3, TSTORE: 100, SELFDESTRUCT: 5_000,
  LOG0: 375, LOG1: 375, LOG2: 375, LOG3: 375, LOG4: 375,
} // biome-ignore format: one table
const CALL_GAS = { beforeBerlin: 700, fromBerlin: 100 }

const NAMES: ReadonlyMap<number, string> = new Map([
  ...[...OPCODES].map(([name, opcode]) => [opcode, name] as const),
  [0x44, 'DIFFICULTY'], [0x4b, 'SLOTNUM'], [0xe6, 'DUPN'], [0xe7, 'SWAPN'], [0xe8, 'EXCHANGE'],
]) // biome-ignore format: one table

interface Instruction {
  readonly pc: number
  readonly cost: number
  readonly op: string
}

interface Frame {
  readonly opcode: number
  readonly gasLimit: number
  /** The gas after the last instruction that has been written. */
  gas: number
  /** The frames that it has started, and whose text is still to come. */
  readonly children: Frame[]
  exited?: Omit<ExitedFrame, 'output'> & { readonly outputBytes: number }
  /** Where its code would go on after the last instruction that has been read. */
  nextPc: number
  hasInstructions: boolean
  codeBytes: number
  /** Whether an instruction has ended it with success. A creation may still fail to store its code. */
  hasEnded: boolean
  /** The instruction whose effects are still to come, and the frame that it has started. */
  running?: Instruction | undefined
  callee?: Frame | undefined
  /** The instruction that geth lists as halted. */
  halted?: Instruction
}

/** Converts the `vmTrace` of one run. The EVM reports a frame's entry and exit before the text that describes them. */
export class VmTraceEffects {
  readonly #spec: number
  readonly #write: (piece: Uint8Array) => void

  /** The frames from the outermost to the innermost: as the EVM runs them, and as far as their text has come. */
  readonly #running: Frame[]
  readonly #reading: Frame[]

  constructor(spec: number, write: (piece: Uint8Array) => void) {
    this.#spec = spec
    this.#write = write

    // A frame that stands for the transaction, whose only child is the outermost call.
    const transaction = frameOf(FRAME_OPCODE.call, 0n)
    this.#running = [transaction]
    this.#reading = [transaction]
  }

  readonly frames: NonNullable<RunWatcher['frames']> = {
    enter: ({ opcode, gas }) => {
      const frame = frameOf(opcode, gas)
      if (opcode !== FRAME_OPCODE.selfDestruct) this.#running.at(-1)?.children.push(frame)
      this.#running.push(frame)
    },
    exit: ({ output, ...exited }) => {
      const frame = this.#running.pop() as Frame
      frame.exited = { ...exited, outputBytes: output.length }
    },
  }

  /** Converts a piece of geth's form, which ends with a whole part. */
  text(piece: Uint8Array): void {
    const text = fromUtf8(piece)
    let converted = ''
    for (let at = 0; at < text.length;) {
      PART.lastIndex = at
      const part = PART.exec(text)
      assert(part !== null, "a vmTrace has geth's form")
      converted += this.#convert(part)
      at += part[0].length
    }
    this.#write(utf8(converted))
  }

  /** Returns the text for one part. An instruction's `sub` comes first, because its other fields may depend on the callee. */
  #convert(part: RegExpExecArray): string {
    const [, start, end, pc, cost, op, noSub, used, push, memory = 'null', store] = part
    const frame = this.#reading.at(-1) as Frame

    if (op !== undefined) {
      frame.running = { pc: Number(pc), cost: Number(cost), op }
      return ''
    }
    if (start !== undefined) {
      frame.callee = frame.children.shift()
      assert(frame.callee !== undefined, 'a frame is entered before its text arrives')
      frame.callee.codeBytes = (start.length - NO_CODE.length) / 2
      this.#reading.push(frame.callee)
      return frame.running ? `${openInstruction(frame)}${start}` : start
    }
    if (end !== undefined) {
      this.#reading.pop()
      return `${this.#haltedText(frame)}${end}`
    }
    if (noSub !== undefined) return frame.running ? '' : `${NO_CODE}]}`

    const { running, callee } = frame
    assert(running !== undefined, 'effects follow an instruction')
    frame.running = frame.callee = undefined
    if (used === undefined) {
      frame.halted = running
      return ''
    }

    const child = callee ?? takeRefused(frame, running)
    const opening = callee ? '' : `${openInstruction(frame)}null`
    const forwarded = child && isCreation(child.opcode) ? child.gasLimit : 0
    const returned = child ? firstBytes(memory, child.exited?.outputBytes ?? 0) : memory

    frame.gas = Number(used)
    frame.hasEnded = /^(STOP|RETURN|SELFDESTRUCT)$/.test(running.op)
    frame.nextPc = running.pc + sizeOf(running.op)
    const fields = fieldsOf({ ...running, cost: running.cost - forwarded })
    return `${opening}${fields},"ex":{"used":${used}${push},"mem":${returned}${store}}`
  }

  /** Returns the text of the instruction at which a frame has halted, if it is listed. */
  #haltedText(frame: Frame): string {
    const { exited, halted } = frame
    if (exited?.kind !== 'halt') return ''
    const reason = evm2ReasonOf(exited, this.#spec)
    if (UNLISTED.test(reason)) return ''

    // geth omits an instruction whose stack is wrong, even if it fails for another reason first.
    const isRunning = !frame.hasEnded && frame.nextPc < frame.codeBytes
    const op = halted?.op ?? (isRunning ? NAMES.get(exited.opcode) : undefined)
    if (op === undefined) return ''

    const cost = reason.startsWith('OutOfGas') ? outOfGasCost(reason, frame) : this.#staticGasOf(op)
    return `${openInstruction(frame)}null${fieldsOf({ pc: halted?.pc ?? frame.nextPc, cost, op })},"ex":null}`
  }

  #staticGasOf(op: string): number {
    if (op === 'CALL') return this.#spec < SPEC.berlin ? CALL_GAS.beforeBerlin : CALL_GAS.fromBerlin
    return STATIC_GAS[op] ?? 0
  }
}

function frameOf(opcode: number, gas: bigint): Frame {
  return {
    opcode,
    gasLimit: Number(gas),
    gas: Number(gas),
    children: [],
    nextPc: 0,
    hasInstructions: false,
    codeBytes: 0,
    hasEnded: false,
  }
}

function openInstruction(frame: Frame): string {
  const separator = frame.hasInstructions ? ',' : ''
  frame.hasInstructions = true
  return `${separator}{"sub":`
}

function fieldsOf({ pc, cost, op }: Instruction): string {
  return `,"pc":${pc},"cost":${cost},"op":"${op}"`
}

/** Returns the frame that an instruction without a `sub` has failed to start, if there is one. */
function takeRefused({ children }: Frame, { op }: Instruction): Frame | undefined {
  const [next] = children
  const isRefused = next && nameOf(next.opcode) === op && REFUSED.test(next.exited?.reason ?? '')
  return isRefused ? children.shift() : undefined
}

/** Shortens the JSON of a range of memory. */
function firstBytes(memory: string, bytes: number): string {
  if (bytes === 0 || memory === 'null') return 'null'
  const end = memory.indexOf('"0x') + '"0x'.length + 2 * bytes
  return `${memory.slice(0, Math.min(end, memory.length - '"}'.length))}"}`
}

/** Returns the length of an instruction in the code. */
function sizeOf(op: string): number {
  if (op.startsWith('PUSH')) return 1 + Number(op.slice('PUSH'.length))
  return /^(DUPN|SWAPN|EXCHANGE)$/.test(op) ? 2 : 1
}

/** An SSTORE is refused before it is charged if only a call's stipend is left (EIP-2200). */
function outOfGasCost(reason: string, { gas }: Frame): number {
  return reason === 'OutOfGas(ReentrancySentry)' ? 0 : gas
}
