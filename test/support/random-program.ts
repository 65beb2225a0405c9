/**
 * Generates random EVM programs for the fuzzer of superblocks. A program fills its stack, runs random statements between
 * labels, and returns its memory, the top of its stack and its remaining gas. Most statements keep the stack's height, so
 * that programs get far, and a few are meant to fail.
 */
import { assemble, hexOf } from '#ethereum/evm/portable/assemble.ts'
import { bigintFrom, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import type { Prng } from '#base/lib/prng.ts'

const LABELS = 6
const FUNCTIONS = 2
const STACK_WORDS = 18
/** Words at which an instruction, or the translator, behaves differently. */
const EDGES = [
  0n,
  0n,
  1n,
  1n,
  2n,
  30n,
  31n,
  32n,
  64n,
  135n,
  136n,
  255n,
  256n,
  2n ** 32n,
  2n ** 64n,
  2n ** 255n,
]

const names = (text: string): string[] => text.split(/\s+/)
const BINARY = names('ADD MUL SUB DIV SDIV MOD SMOD EXP SIGNEXTEND LT GT SLT SGT EQ AND OR XOR BYTE')
const UNARY = names('ISZERO NOT CALLDATALOAD SLOAD BALANCE EXTCODESIZE BLOCKHASH')
const NULLARY =
  names(`ADDRESS ORIGIN CALLER CALLVALUE CALLDATASIZE CODESIZE GASPRICE COINBASE TIMESTAMP NUMBER
  PREVRANDAO GASLIMIT PC MSIZE GAS GAS`)
/** The instructions that later forks have added, by their number of operands. */
const LATER_BINARY = names('SHL SHR SAR')
const LATER_UNARY = names('EXTCODEHASH TLOAD BLOBHASH CLZ')
const LATER_NULLARY = names('RETURNDATASIZE PUSH0 PUSH0 CHAINID SELFBALANCE BASEFEE BLOBBASEFEE')

export interface ProgramOptions {
  /** The addresses that the program may call. */
  readonly callees: readonly Hex[]
  /** The probability that a choice includes the instructions which old forks lack. */
  readonly laterShare: number
}

export function randomProgram(prng: Prng, options: ProgramOptions): Uint8Array {
  return fromHex(assemble(new Generator(prng, options).program()))
}

/** Returns a word that is often an edge case. */
export function randomWord(prng: Prng): bigint {
  if (prng.chance(0.6)) return BigInt.asUintN(256, prng.pick(EDGES) * prng.pick([1n, 1n, 1n, -1n]))
  if (prng.chance(0.3)) return 1n << BigInt(prng.between(0, 255))
  return bigintFrom(prng.bytes(prng.pick([1, 2, 8, 20, 32])))
}

class Generator {
  readonly #prng: Prng
  readonly #options: ProgramOptions
  #uniqueLabels = 0

  constructor(prng: Prng, options: ProgramOptions) {
    this.#prng = prng
    this.#options = options
  }

  program(): string {
    const prng = this.#prng

    // A few programs start near the limit of the stack, or with too few words.
    const padding = prng.chance(0.04) ? 'CALLVALUE '.repeat(prng.between(990, 1_005)) : ''
    const words = prng.chance(0.03) ? prng.between(0, STACK_WORDS) : STACK_WORDS
    const start = times(words, (i) => (prng.chance(0.8) ? `${32 * i} CALLDATALOAD` : this.#constant()))

    const statementsMax = prng.pick([3, 8, 8, 40])
    const body = times(LABELS, (i) => {
      const statements = times(prng.between(0, statementsMax), () => this.#statement(i))
      return `:label${i} ${statements}`
    })

    const dump = times(STACK_WORDS - 2, (i) => `${512 + 32 * i} MSTORE`)
    const end = `:label${LABELS} ${dump} GAS 1024 MSTORE 1056 0 ${this.#pick(['RETURN'], ['RETURN', 'REVERT'])}`

    const functions = times(FUNCTIONS, (i) => `:function${i} ${this.#expression(2)} SWAP1 JUMP`)
    return `${padding} ${start} ${body} ${end} ${functions} :error 0 0 REVERT`
  }

  #statement(label: number): string {
    const prng = this.#prng
    const assign = (value: string) => `${value} SWAP${prng.between(1, 16)} POP`
    const value = () => this.#expression(prng.between(0, 3))
    const offset = () => this.#offset()

    return prng.pick([
      () => assign(value()),
      () => assign(value()),
      () => assign(value()),
      () => times(prng.between(1, 4), () => `SWAP${prng.between(1, 16)}`),
      () => `POP POP ${this.#constant()} ${value()}`,
      () => `${value()} ${offset()} ${prng.pick(['MSTORE', 'MSTORE', 'MSTORE8'])}`,
      () => `${value()} ${offset()} ${this.#pick(['SSTORE', 'MSTORE'], ['TSTORE'])}`,
      () => `${offset()} ${offset()} ${offset()} ${this.#pick(['CALLDATACOPY', 'CODECOPY'], ['MCOPY'])}`,
      () => this.#branch(label),
      () => this.#branch(label),
      () => assign(this.#internalCall()),
      () => assign(prng.chance(0.4) ? this.#call() : value()),
      () => (prng.chance(0.3) ? this.#loop(assign(value())) : ''),
      () => (prng.chance(0.3) ? this.#rareStatement() : ''),
    ])()
  }

  #rareStatement(): string {
    const prng = this.#prng
    const topics = prng.between(0, 4)
    const offsets = (count: number) => times(count, () => this.#offset())

    return prng.pick([
      () => `${offsets(topics + 2)} LOG${topics}`,
      () => `${offsets(3)} ${prng.pick(this.#options.callees)} EXTCODECOPY`,
      () => `${prng.pick(['0', '32', 'RETURNDATASIZE'])} 0 ${offsets(1)} RETURNDATACOPY`,
      () => `${offsets(2)} 0 CREATE POP`,
      () => `${offsets(3)} 0 CREATE2 POP`,
      () => `${this.#expression(2)} ISZERO @error JUMPI`,
      () => `${this.#expression(1)} ${this.#expression(1)} ${prng.pick(['JUMP', 'JUMPI'])}`,
      () => prng.pick(['POP', 'DUP1', 'DUP16 DUP16']),
      () => `.${toHex(prng.bytes(1)).slice(2)}`,
      // DUPN, SWAPN and EXCHANGE (EIP-8024).
      () => `.${prng.pick(['e6', 'e7', 'e8'])} .${prng.pick(['80', '81', '8e', '5b'])}`,
    ])()
  }

  /** Returns code that pushes one word. */
  #expression(depth: number): string {
    const prng = this.#prng
    if (depth === 0) {
      if (prng.chance(0.1)) return this.#pick(NULLARY, LATER_NULLARY)
      return prng.chance(0.4) ? this.#constant() : `DUP${prng.between(1, 16)}`
    }

    const operand = () => this.#expression(prng.between(0, depth - 1))
    return prng.pick([
      () => `${operand()} ${operand()} ${this.#pick(BINARY, LATER_BINARY)}`,
      () => `${operand()} ${operand()} ${this.#pick(BINARY, LATER_BINARY)}`,
      () => `${operand()} ${operand()} ${this.#pick(BINARY, LATER_BINARY)}`,
      () => `${operand()} DUP1 ${this.#pick(BINARY, LATER_BINARY)}`,
      () => `${operand()} ${operand()} ${operand()} ${prng.pick(['ADDMOD', 'MULMOD'])}`,
      () => `${operand()} ${this.#pick(UNARY, LATER_UNARY)}`,
      () => `${this.#offset()} ${prng.pick(['MLOAD', 'CALLDATALOAD'])}`,
      () => `${this.#offset()} ${this.#offset()} KECCAK256`,
    ])()
  }

  /** Returns code that pushes an offset or a length, which is rarely too large to pay for. */
  #offset(): string {
    const prng = this.#prng
    if (prng.chance(0.01)) return this.#expression(0)
    if (prng.chance(0.5)) return `${prng.pick([0, 32, 64, prng.between(0, 600)])}`
    return `${this.#expression(0)} ${prng.pick([0xff, 0xff, 0xfff])} AND`
  }

  /** Jumps to a label, which is usually a later one. Some targets are computed, and some jumps skip a revert. */
  #branch(label: number): string {
    const prng = this.#prng
    const to = prng.chance(0.05)
      ? prng.between(0, label)
      : prng.between(label + 1, Math.min(label + 2, LABELS))
    const target = prng.chance(0.15) ? `@label${to} CALLDATASIZE DUP1 SUB ADD` : `@label${to}`
    if (prng.chance(0.1)) return `${target} JUMP`

    const comparison = prng.pick(['LT', 'GT', 'EQ', 'SLT', 'AND', 'POP'])
    const negations = 'ISZERO '.repeat(prng.between(0, 2))
    const condition = `${this.#expression(1)} ${this.#expression(0)} ${comparison} ${negations}`
    if (prng.chance(0.7)) return `${condition} ${target} JUMPI`

    // The translator takes the selector of `Error(string)` for a revert, and follows the jump.
    const passed = this.#uniqueLabel()
    return `${condition} @${passed} JUMPI 0x461bcd SWAP3 POP :${passed}`
  }

  #loop(body: string): string {
    const start = this.#uniqueLabel()
    const rounds = this.#prng.pick([2, 5, 60, 900])
    const countDown = '1 1056 MLOAD SUB DUP1 1056 MSTORE'
    return `${rounds} 1056 MSTORE :${start} ${body} ${countDown} @${start} JUMPI`
  }

  #internalCall(): string {
    const back = this.#uniqueLabel()
    return `@${back} @function${this.#prng.between(0, FUNCTIONS - 1)} JUMP :${back}`
  }

  #call(): string {
    const prng = this.#prng
    const opcode = this.#pick(['CALL', 'CALLCODE', 'DELEGATECALL'], ['STATICCALL'])
    const value = opcode === 'CALL' || opcode === 'CALLCODE' ? prng.pick(['0', '0', '1']) : ''
    const buffers = times(4, () => this.#offset())
    const gas = prng.pick(['GAS', '50000', `${prng.between(0, 5_000)}`])
    return `${buffers} ${value} ${prng.pick(this.#options.callees)} ${gas} ${opcode}`
  }

  #constant(): string {
    const word = randomWord(this.#prng)
    return this.#prng.chance(0.2) ? `0x${hexOf(word)}` : `${word}`
  }

  #pick(always: readonly string[], later: readonly string[]): string {
    return this.#prng.pick(this.#prng.chance(this.#options.laterShare) ? [...always, ...later] : always)
  }

  #uniqueLabel(): string {
    return `unique${this.#uniqueLabels++}`
  }
}

function times(count: number, make: (index: number) => string): string {
  return Array.from({ length: count }, (_, index) => make(index)).join(' ')
}
