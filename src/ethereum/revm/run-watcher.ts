/**
 * Tracing hooks for the EVM, and the decoder for the events that `crates/evm/src/tracer.rs` emits during a
 * *run*, which is one execution of a call or transaction. The EVM records only the events that the watcher
 * selects, so a run without a watcher has no overhead. In this file, a *frame* is a call frame.
 */
import { assert } from '#base/lib/assert.ts'
import { equalBytes, fromHex } from '#base/lib/bytes.ts'
import type { EvmLog } from './evm-values.ts'
import { FlatReader } from './flat-bytes.ts'

/** The instruction that started a frame. The transaction's own frame counts as CALL or CREATE. */
export const FRAME_OPCODE = {
  create: 0xf0, call: 0xf1, callCode: 0xf2, delegateCall: 0xf4, create2: 0xf5, staticCall: 0xfa, selfDestruct: 0xff,
} as const // biome-ignore format: one table

export interface EnteredFrame {
  /** One of {@link FRAME_OPCODE}. */
  readonly opcode: number
  readonly from: Uint8Array
  /** The address of the code, the new contract or the beneficiary of a self-destruct. */
  readonly to: Uint8Array
  /** In wei. Absent for a static call. A delegate call inherits its caller's value and transfers nothing. */
  readonly value?: bigint | undefined
  readonly gas: bigint
  /** The state gas that the frame starts with, from Amsterdam on (EIP-8037). */
  readonly reservoir: bigint
  readonly input: Uint8Array
}

export interface ExitedFrame {
  readonly kind: 'success' | 'revert' | 'halt'
  readonly gasUsed: bigint
  /** `gasUsed` without the state gas that was paid out of it (EIP-8037). */
  readonly regularGasUsed: bigint
  /**
   * The state gas of the frame and its subcalls. It is negative if they got back more state gas than they
   * spent.
   */
  readonly stateGasUsed: bigint
  /**
   * revm's name for the halt reason, or geth's message for a write in a static call that fails on gas. After a success
   * it is empty, or `CodeNotStored` if a creation could not pay for its code before Homestead. The next fields describe
   * where the frame stopped.
   */
  readonly reason: string
  readonly opcode: number
  readonly immediate: number
  readonly stackItems: number
  /**
   * If a memory instruction or a creation failed because of its cost or size, its operands, top of the stack
   * first.
   */
  readonly operands: readonly bigint[]
  readonly output: Uint8Array
}

export interface AccountValues {
  readonly nonce: bigint
  readonly balance: bigint
  readonly codeHash: Uint8Array
  /** Empty unless the watcher sets `hasCodes`. */
  readonly code: Uint8Array
}

/** How a run touched an account or a slot. */
interface Touch {
  /**
   * True if an instruction referenced the account or slot, as geth's access list tracer counts references.
   */
  readonly isNamed: boolean
  /**
   * True if such an instruction had enough gas, or if the transaction itself references the account or slot.
   */
  readonly isReached: boolean
}

export interface TouchedSlot extends Touch {
  readonly key: Uint8Array
  /** True if an SSTORE changed the slot, even if that was undone. */
  readonly isWritten: boolean
  readonly before: Uint8Array
  readonly after: Uint8Array
}

/** An account that a run touched. One that is neither named nor reached was only loaded. */
export interface TouchedAccount extends Touch {
  readonly address: Uint8Array
  /** True if the run created the account, or tried to. */
  readonly isCreated: boolean
  /** True if the account's code ran SELFDESTRUCT. */
  readonly isDestructed: boolean
  /** True if the account is not in the state before the run. */
  readonly isAbsentBefore?: boolean
  /**
   * True if the account is not in the state after the run. An empty account stays in the state if the run
   * only read it (EIP-161).
   */
  readonly isAbsentAfter?: boolean
  /** True if the run created the account, and the creation was not reverted. */
  readonly isDeployed: boolean
  readonly before: AccountValues
  readonly after: AccountValues
  /** Present if SELFDESTRUCT deletes the account: its values until then. `after` is empty in that case. */
  readonly atDeletion?: AccountValues
  readonly slots: readonly TouchedSlot[]
}

/**
 * The callbacks that receive the events of a run. They run inside the EVM, so they must not use the EVM. If
 * one throws, the run ends and the exception is rethrown.
 */
export interface RunWatcher {
  readonly frames?: {
    /** Calls, creations and self-destructs, each followed by its `exit`. */
    enter(frame: EnteredFrame): void
    exit(left: ExitedFrame): void
    /** A log of the current frame. It is discarded if that frame or an enclosing one fails. */
    log?(log: EvmLog): void
    /** A log of the frame that has just exited. Polygon has one for a fee, and for a transfer that runs no code. */
    lateLog?(log: EvmLog): void
  }
  /** Receives the opcodes, slots and code that the current frame uses. It requires `frames`. */
  readonly opcodes?: OpcodeWatcher
  /** Receives the input of each KECCAK256, even if the instruction fails. */
  readonly preimage?: (hash: Uint8Array, preimage: Uint8Array) => void
  /** Reports touched accounts after the run, provided that the transaction was valid. */
  readonly touched?: { readonly hasCodes?: boolean; account(account: TouchedAccount): void }
  /**
   * Receives Parity's vmTrace as JSON text, in pieces of ASCII. `form` names the node whose variant it
   * follows.
   */
  readonly operations?: { readonly form: keyof typeof OPERATIONS_MASK; text(piece: Uint8Array): void }
  /**
   * If true, frames end as in revm and not as in geth. revm does not check all of an instruction's operands
   * first, so it may run out of gas where geth reports a stack underflow. A creation also reports its code
   * only if that was stored.
   */
  readonly hasRevmHalts?: boolean
  /** If true, the sender pays no fees, and the beneficiary receives none. Only for Ethereum's fee rules. */
  readonly isFree?: boolean
  /** Each instruction, as JSON text. Cannot be combined with the other fields. */
  readonly steps?: StepWatcher
}

/** Receives what geth's erc7562Tracer records. An instruction counts even if it fails. */
export interface OpcodeWatcher {
  /** Adds to the executions of an opcode. A GAS does not count if a call, RETURN or REVERT follows it. */
  count(opcode: number, times: number): void
  /** An SLOAD with the value that it reads, or an SSTORE, TLOAD or TSTORE. */
  slot(opcode: number, key: Uint8Array, value: Uint8Array): void
  /**
   * Reports an EXTCODESIZE, EXTCODECOPY or EXTCODEHASH, unless RETURN or REVERT follows it. An EXTCODESIZE
   * that is followed by ISZERO is not reported either.
   */
  codeAccess(address: Uint8Array): void
  /** Reports the size of the code at the address of an EXTCODESIZE, EXTCODECOPY, EXTCODEHASH or call. */
  codeSize(opcode: number, address: Uint8Array, bytes: number): void
}

/** Receives steps in the format of geth's struct logger (eth/tracers/logger), separated by commas. */
export interface StepWatcher {
  readonly hasStack: boolean
  readonly hasMemory: boolean
  readonly hasStorage: boolean
  readonly hasReturnData: boolean
  /**
   * A step is reported only if the text of the earlier steps is at most this long. 0: no limit. Negative: no
   * steps.
   */
  readonly textBytesMax: number
  /** A piece of the text as ASCII, valid only during the call. It may end within a step. */
  text(piece: Uint8Array): void
}

const EVENT_MASK = {
  frames: 1, touched: 2, codes: 4, steps: 8, memory: 16, stack: 32, storage: 64, returnData: 128,
  revmHalts: 1024, noFees: 2048, opcodes: 4096, preimages: 8192,
} as const // biome-ignore format: one table
const OPERATIONS_MASK = { rethWithoutCodes: 256, reth: 256 | 512, geth: 16_384 } as const
const EVENT = {
  enter: 1, exit: 2, log: 3, account: 4, text: 5, lateLog: 6, opcodeCount: 7, slotAccess: 8, codeAccess: 9, codeSize: 10,
  preimage: 11,
} as const // biome-ignore format: one table
const TOUCH = {
  named: 1, reached: 2, created: 4, destructed: 8, deployed: 16, deleted: 32, absentBefore: 64, absentAfter: 128,
  written: 4, // only for a slot
} as const // biome-ignore format: one table
const ENDS = ['success', 'revert', 'halt'] as const

/** Returns the bit mask of events that a watcher selects: the `kinds` argument of tracer.rs. */
export function eventMaskOf(watcher: RunWatcher): number {
  const { frames, opcodes, preimage, touched, operations, steps, hasRevmHalts, isFree } = watcher
  if (steps !== undefined) {
    assert(
      (frames ?? preimage ?? touched ?? operations) === undefined,
      'a step watcher cannot be combined with other watchers',
    )
    return (
      EVENT_MASK.steps |
      (steps.hasMemory ? EVENT_MASK.memory : 0) |
      (steps.hasStack ? EVENT_MASK.stack : 0) |
      (steps.hasStorage ? EVENT_MASK.storage : 0) |
      (steps.hasReturnData ? EVENT_MASK.returnData : 0)
    )
  }

  return (
    (frames ? EVENT_MASK.frames : 0) |
    (opcodes ? EVENT_MASK.opcodes : 0) |
    (preimage ? EVENT_MASK.preimages : 0) |
    (operations ? OPERATIONS_MASK[operations.form] : 0) |
    (hasRevmHalts === true ? EVENT_MASK.revmHalts : 0) |
    (isFree === true ? EVENT_MASK.noFees : 0) |
    (touched ? EVENT_MASK.touched : 0) |
    (touched?.hasCodes === true ? EVENT_MASK.codes : 0)
  )
}

/**
 * Decodes recorded events and passes them to the watcher's callbacks.
 *
 * @param record a sequence of complete events
 */
export function dispatchEvents(watcher: RunWatcher, record: Uint8Array): void {
  if (watcher.steps !== undefined) return watcher.steps.text(record)

  const r = new FlatReader(record)
  while (!r.isAtEnd()) {
    const kind = r.u8()
    switch (kind) {
      case EVENT.enter:
        watcher.frames?.enter(readEntered(r))
        break
      case EVENT.exit:
        watcher.frames?.exit(readExited(r))
        break
      case EVENT.log:
      case EVENT.lateLog: {
        const log = readLog(r)
        watcher.frames?.[kind === EVENT.log ? 'log' : 'lateLog']?.(log)
        break
      }
      case EVENT.text:
        watcher.operations?.text(r.sized())
        break
      case EVENT.opcodeCount:
        watcher.opcodes?.count(r.u8(), Number(r.u64()))
        break
      case EVENT.slotAccess:
        watcher.opcodes?.slot(r.u8(), r.bytes(32), r.bytes(32))
        break
      case EVENT.codeAccess:
        watcher.opcodes?.codeAccess(r.bytes(20))
        break
      case EVENT.codeSize:
        watcher.opcodes?.codeSize(r.u8(), r.bytes(20), r.u32())
        break
      case EVENT.preimage:
        watcher.preimage?.(r.bytes(32), r.sized())
        break
      default:
        assert(kind === EVENT.account, 'unknown event kind from the WebAssembly module')
        watcher.touched?.account(readAccount(r))
    }
  }
}

function readEntered(r: FlatReader): EnteredFrame {
  const opcode = r.u8()
  const from = r.bytes(20)
  const to = r.bytes(20)
  const hasValue = r.u8() === 1
  const value = r.u256()

  return {
    opcode,
    from,
    to,
    gas: r.u64(),
    reservoir: r.u64(),
    input: r.sized(),
    value: hasValue ? value : undefined,
  }
}

function readExited(r: FlatReader): ExitedFrame {
  const kind = ENDS[r.u8()]
  assert(kind !== undefined, 'unknown frame outcome from the WebAssembly module')
  const gasUsed = r.u64()
  const regularGasUsed = gasUsed - r.u64()
  const stateGasUsed = BigInt.asIntN(64, r.u64())

  const reason = r.text()
  const opcode = r.u8()
  const immediate = r.u8()
  const stackItems = r.u32()
  const operands = readOperands(r)

  return {
    kind,
    gasUsed,
    regularGasUsed,
    stateGasUsed,
    reason,
    opcode,
    immediate,
    stackItems,
    operands,
    output: r.sized(),
  }
}

const NO_OPERANDS: readonly bigint[] = []

export function readOperands(r: FlatReader): readonly bigint[] {
  const count = r.u8()
  return count === 0 ? NO_OPERANDS : r.list(count, () => r.u256())
}

export function readLog(r: FlatReader): EvmLog {
  const address = r.bytes(20)
  const topics = r.list(r.u8(), () => r.bytes(32))
  return { address, topics, data: r.sized() }
}

const NO_ACCOUNT: AccountValues = {
  nonce: 0n,
  balance: 0n,
  codeHash: fromHex('0xc5d2460186f7233c927e7db2dcc703c0e500b653ca82273b7bfad8045d85a470'),
  code: new Uint8Array(0),
}

function readAccount(r: FlatReader): TouchedAccount {
  const address = r.bytes(20)
  const flags = r.u8()
  const before = readValues(r)
  const after = readValues(r, before)

  return {
    address,
    ...touchOf(flags),
    isCreated: (flags & TOUCH.created) !== 0,
    isDestructed: (flags & TOUCH.destructed) !== 0,
    isAbsentBefore: (flags & TOUCH.absentBefore) !== 0,
    isAbsentAfter: (flags & TOUCH.absentAfter) !== 0,
    isDeployed: (flags & TOUCH.deployed) !== 0,
    before,
    ...((flags & TOUCH.deleted) === 0 ? { after } : { after: NO_ACCOUNT, atDeletion: after }),
    slots: r.list(r.u32(), () => {
      const key = r.bytes(32)
      const ofSlot = r.u8()
      return {
        key,
        ...touchOf(ofSlot),
        isWritten: (ofSlot & TOUCH.written) !== 0,
        before: r.bytes(32),
        after: r.bytes(32),
      }
    }),
  }
}

function touchOf(flags: number): Touch {
  return { isNamed: (flags & TOUCH.named) !== 0, isReached: (flags & TOUCH.reached) !== 0 }
}

/**
 * Reads an account's values.
 *
 * @param earlier the account's values before the run. If its code has not changed, the result shares that
 * code instead of copying it again.
 */
function readValues(r: FlatReader, earlier = NO_ACCOUNT): AccountValues {
  const nonce = r.u64()
  const balance = r.u256()
  const codeHash = r.bytes(32)

  const length = r.u32()
  if (length !== earlier.code.length || !equalBytes(codeHash, earlier.codeHash))
    return { nonce, balance, codeHash, code: r.bytes(length) }
  r.skip(length)
  return { nonce, balance, codeHash, code: earlier.code }
}
