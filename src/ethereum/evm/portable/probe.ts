/**
 * The *programs* of portable calls (docs/internals/portable-calls.md). Each is an `eth_call` with state
 * overrides, which the node and Drover's EVM both run so that their results can be compared.
 *
 * The *driver* is a contract that makes a list of calls, the *items*, and returns one *row* with the outcome
 * of each. The *block probe* is the set of programs that a master sends at each block. Its items are
 * *snippets*, small contracts that together cover every opcode. The *short probe* has only those that read the
 * block's environment.
 */
import {
  ENVIRONMENT,
  ESTIMATE_TOLERANCE,
  type Program,
  type ProgramAccount,
  type ProgramCall,
} from '#ethereum/chain/call-profile.ts'
import { fromHex, type Hex } from '#base/lib/bytes.ts'
import { TRANSACTION_GAS } from '#ethereum/evm/intrinsic-gas.ts'
import { assemble, hexOf, numbered } from './assemble.ts'

/** One call that the driver makes. */
export interface Item {
  readonly to: Hex
  readonly gas: number
  /** Hex digits without a prefix. */
  readonly input: string
}

/** The driver's output for one item. */
export interface Row {
  /** The whole row, which covers the gas, the status, the output and the callee's code hash. */
  readonly text: string
  /** Includes the cost of the call instruction. */
  readonly gasUsed: number
  /** The first word of the output. */
  readonly word: bigint
}

/**
 * The prefix of the "spare" addresses, at which programs put their own accounts. Nobody has their keys, but
 * anyone can send them ether, so programs override their balances.
 */
const SPARE_PREFIX = '0xd70e5c3f19b84a6e02d1c7b5a9384f60e1b2'
const SPARE_BYTES = fromHex(SPARE_PREFIX)
const spare = (index: number): Hex => `${SPARE_PREFIX}${hexOf(index, 2)}`
const DRIVER = spare(0xffff)
const ECHO = spare(0xfffe)
const FUNDED = spare(0xfffd)
const EMPTY = spare(0xfffc)
const HALTING = spare(0xfffa)
const DELEGATING = spare(0xfff9)
const REFUNDED = spare(0xfff8)
const STOPPING = spare(0xfff7)
const DEFAULT_SENDER: Hex = `0x${'00'.repeat(20)}`

/**
 * The values that stand in for a caller's own when the node is asked to confirm how it treats such a field.
 * The sender's account never has this nonce, so the test shows whether the node checks a call's nonce.
 */
export const EXAMPLE = {
  sender: spare(0xfffb),
  balance: `0x${'ff'.repeat(16)}`,
  value: '0x5',
  nonce: '0x7',
  feeCap: '0xffffffffffffff',
  tip: '0x1',
  accessList: [{ address: ECHO, storageKeys: [`0x${hexOf(1)}`] }],
} as const

/** Returns true for the address of an account that exists only in programs. */
export function isSpare(address: Uint8Array): boolean {
  return SPARE_BYTES.every((byte, i) => address[i] === byte)
}

/**
 * The driver's bytecode. It returns the gas at its own start, and then three words for each item: the gas
 * used with the status, a hash of the output and of the callee's code hash, and the first word of the output.
 * It passes its call value on to each item, and stops at once if a callee calls back into it.
 */
const DRIVER_CODE = assemble(`GAS 0 MSTORE CALLER ORIGIN EQ @start JUMPI STOP :start 32 0
  :loop DUP1 CALLDATASIZE GT ISZERO @end JUMPI
    DUP1 64 ADD CALLDATALOAD DUP1 DUP3 96 ADD DUP5 96 ADD CALLDATACOPY
    GAS 0 0 DUP4 DUP7 96 ADD CALLVALUE DUP8 CALLDATALOAD DUP9 32 ADD CALLDATALOAD CALL
    SWAP1 GAS SWAP1 SUB 8 SHL OR DUP4 MSTORE
    0 DUP4 64 ADD MSTORE RETURNDATASIZE 0 DUP5 64 ADD RETURNDATACOPY
    DUP2 CALLDATALOAD EXTCODEHASH DUP4 32 ADD MSTORE RETURNDATASIZE 32 ADD DUP4 32 ADD KECCAK256 DUP4 32 ADD MSTORE
    ADD 96 ADD SWAP1 96 ADD SWAP1 @loop JUMP
  :end POP 0 RETURN`)

/** Builds the program that runs `code` with these fields of a call. */
export function programOf(code: Hex, call: ProgramCall = {}): Program {
  return { call: { ...call, to: DRIVER }, overrides: { [DRIVER]: { code, balance: '0x0' } } }
}

/** Builds the program that calls each item. */
export function driverFor(items: readonly Item[], call: ProgramCall = {}): Program {
  return programOf(DRIVER_CODE, { ...call, data: encodeItems(items) })
}

/** Builds the program in which `sender` itself calls each item. */
export function driverAt(sender: Hex, items: readonly Item[]): Program {
  return {
    call: { from: sender, to: sender, data: encodeItems(items) },
    overrides: { [sender]: { code: DRIVER_CODE } },
  }
}

function encodeItems(items: readonly Item[]): Hex {
  const encoded = items.map(
    ({ to, gas, input }) => hexOf(BigInt(to)) + hexOf(gas) + hexOf(input.length / 2) + input,
  )
  return `0x${encoded.join('')}`
}

/**
 * Splits the driver's output into rows of three words, after skipping the first word, which is its starting
 * gas.
 */
export function rowsOf(output: string): Row[] {
  return (output.slice(66).match(/[\da-f]{192}/g) ?? []).map((text) => ({
    text,
    gasUsed: Number(`0x${text.slice(0, 62)}`),
    word: BigInt(`0x${text.slice(128)}`),
  }))
}

/** Appends the top of the stack to the memory, which is a snippet's output. */
const KEEP = 'MSIZE MSTORE'
const MAX = `0x${'ff'.repeat(32)}`
const OPERANDS = ['0', '1', '31', '255', `0x80${'00'.repeat(31)}`, `0x${'0123456789abcdef'.repeat(4)}`, MAX]
/** The opcodes that are pure functions of one, two and three operands. */
const BY_ARITY = ['ISZERO NOT CLZ', 'ADD MUL SUB DIV SDIV MOD SMOD EXP SIGNEXTEND LT GT SLT SGT EQ AND OR XOR BYTE SHL SHR SAR', 'ADDMOD MULMOD'] // biome-ignore format: one table
/** The opcodes that push a value and take no operand. */
const PLAIN = 'NUMBER TIMESTAMP COINBASE PREVRANDAO GASLIMIT CHAINID BASEFEE BLOBBASEFEE ORIGIN GASPRICE ADDRESS CALLER CALLVALUE SELFBALANCE PUSH0 GAS' // biome-ignore format: one table

/** Joins `count` pieces of assembly. */
const times = (count: number, text: (i: number) => string): string =>
  Array.from({ length: count }, (_, i) => text(i)).join(' ')

/** Returns assembly that applies an opcode to 14 combinations of `OPERANDS`, and outputs each result. */
const pure = (name: string, arity: number): string =>
  times(
    14,
    (i) => `${times(arity, (k) => OPERANDS[(i + (k + 1) * (i < 7 ? 1 : 3)) % 7] as string)} ${name} ${KEEP}`,
  )

/** Returns assembly that leaves the gas cost of `code` on the stack. */
const price = (code: string): string => `GAS ${code} GAS SWAP1 SUB`

/** Returns assembly that outputs how much more `code` costs the first time (cold) than the second (warm). */
const surcharge = (code: string): string => `${price(code)} ${price(code)} SWAP1 SUB ${KEEP}`

/** Returns assembly that calls `ECHO` with this call opcode, first with all gas and then with a limit. */
const calling = (name: string, value = ''): string =>
  `128 0 0 0 ${value} ${ECHO} GAS ${name} ${KEEP} 128 0 0 0 ${value} ${ECHO} 5000 ${name} ${KEEP}`

/**
 * Returns assembly that applies an opcode to several kinds of account. It discards the result for the
 * coinbase and tests only the gas, because the probe does not override that account and has no other state.
 */
const inspecting = (name: string): string =>
  `${[FUNDED, FUNDED, ECHO, EMPTY, 'ORIGIN'].map((at) => `${at} ${name} ${KEEP}`).join(' ')} COINBASE ${name}`

/** The snippets that each return one gas price, in the order of `add_to_prices` (crates/evm/src/guard.rs). */
export const PRICES = {
  coldAccount: surcharge(`${FUNDED} BALANCE POP`),
  coldRead: surcharge('1 SLOAD POP'),
  coldWrite: surcharge('1 1 SSTORE'),
  newSlot: `2 SLOAD POP ${price('5 2 SSTORE')} ${KEEP}`,
  changedSlot: `1 SLOAD POP ${price('5 1 SSTORE')} ${KEEP}`,
}

/**
 * The ways in which a subcall of a portable call may halt. `HALTING_CODE` runs in a static call, and selects
 * one by the size of its input.
 */
const HALTS = ['INVALID', ':loop @loop JUMP', '1 JUMP', 'POP', '1 0 0 RETURNDATACOPY', '1 1 SSTORE', '0 0 0 0 1 ADDRESS 0 CALL', '0xffffffff MLOAD'] // biome-ignore format: one table
const HALTING_CODE = assemble(`${times(HALTS.length, (i) => `CALLDATASIZE ${i} EQ @halt${i} JUMPI`)}
  ${times(HALTS.length, (i) => `:halt${i} ${HALTS[i]} STOP`)}`)

/**
 * The snippets of the block probe. Each key lists the opcodes or features that its snippet confirms. In a
 * snippet that uses storage, slots 1, 3 and 2^256 - 1 start with the value 1.
 */
const SNIPPETS: Readonly<Record<string, string>> = {
  [`base STOP POP JUMP JUMPI JUMPDEST PC MSIZE MLOAD MSTORE MSTORE8 RETURN REVERT INVALID ${numbered('PUSH', 32)} ${numbered('DUP', 16)} ${numbered('SWAP', 16)}`]: `
    ${times(32, (i) => `0x${'a5'.repeat(i + 1)}`)} ${times(16, (i) => `SWAP${i + 1} DUP${i + 1} XOR`)} ${KEEP} POP PC ${KEEP}
    0 @a JUMPI 1 @a JUMPI INVALID :a @b JUMP INVALID :b 7 33 MSTORE8 2 MLOAD ${KEEP} ${price('262144 MLOAD POP')} 96 MSTORE 128 0 REVERT`,
  // This snippet calls itself with one more byte of input each time, until the input has 64 bytes.
  depth: 'CALLDATASIZE 0 MSTORE CALLDATASIZE 64 EQ @done JUMPI 32 0 CALLDATASIZE 1 ADD 0 0 ADDRESS GAS CALL POP :done 32 0 RETURN',
  ...Object.fromEntries(BY_ARITY.flatMap((names, i) => names.split(' ').map((name) => [name, pure(name, i + 1)]))),
  ...Object.fromEntries(PLAIN.split(' ').map((name) => [name, `${name} ${KEEP}`])),
  ...PRICES,
  KECCAK256: `0 0 KECCAK256 ${KEEP} 200 0 KECCAK256 ${KEEP}`,
  'CALLDATALOAD CALLDATASIZE CALLDATACOPY': `70 1 0 CALLDATACOPY 2 CALLDATALOAD ${KEEP} CALLDATASIZE ${KEEP}`,
  'CODESIZE CODECOPY': `70 1 0 CODECOPY CODESIZE ${KEEP}`,
  'RETURNDATASIZE RETURNDATACOPY': `0 0 0 0 0 ${ECHO} GAS CALL POP 70 1 0 RETURNDATACOPY RETURNDATASIZE ${KEEP}`,
  MCOPY: `${OPERANDS[5]} 0 MSTORE 70 0 5 MCOPY`,
  'TLOAD TSTORE': `5 1 TSTORE 1 TLOAD ${KEEP} 2 TLOAD ${KEEP}`,
  'LOG0 LOG1 LOG2 LOG3 LOG4': times(5, (topics) => `${price(`${'1 '.repeat(topics)} 40 0 LOG${topics}`)} ${KEEP}`),
  // The loop flips each bit of the highest key, to detect a chain that maps several keys to the same slot.
  // Such a mapping would also change what a write costs.
  'SLOAD SSTORE': `${[1, 1, 2].map((slot) => `${price(`${slot} SLOAD POP`)} ${KEEP}`).join(' ')} 1 SLOAD ${KEEP}
    0 1 :bit DUP1 DUP1 NOT SLOAD MUL DUP3 OR SWAP2 POP 1 SHL DUP1 @bit JUMPI POP ${KEEP}`,
  SSTORE: `${['5 1', '6 1', '1 1', '0 3', '1 3', '5 2', '0 2', '0 4'].map((write) => `${price(`${write} SSTORE`)} ${KEEP}`).join(' ')}
    7 5 SSTORE 5 SLOAD ${KEEP}`,
  BALANCE: inspecting('BALANCE'),
  EXTCODESIZE: inspecting('EXTCODESIZE'),
  EXTCODEHASH: inspecting('EXTCODEHASH'),
  EXTCODECOPY: `70 1 0 ${ECHO} EXTCODECOPY`,
  // The first word of the output is the parent's hash, which a replica compares with its own.
  BLOCKHASH: `1 NUMBER SUB BLOCKHASH ${KEEP} ${[0, 2, 256, 257].map((back) => `${back} NUMBER SUB BLOCKHASH ISZERO ${KEEP}`).join(' ')}`,
  BLOBHASH: `0 BLOBHASH ${KEEP}`,
  CALL: calling('CALL', '0'),
  // The last transfer exceeds the snippet's balance.
  value: `${[FUNDED, EMPTY, ECHO].map((to) => `${price(`128 MSIZE 0 0 2 ${to} 0 CALL ${KEEP}`)} ${KEEP} ${to} BALANCE ${KEEP}`).join(' ')}
    ${price(`0 0 0 0 10 ${FUNDED} 0 CALL ${KEEP}`)} ${KEEP} SELFBALANCE ${KEEP}`,
  halts: times(HALTS.length, (i) => `${price(`0 0 ${i} 0 ${HALTING} 1000 STATICCALL ${KEEP}`)} ${KEEP} RETURNDATASIZE ${KEEP}`),
  delegation: `128 0 0 0 0 ${DELEGATING} 5000 CALL ${KEEP}`,
  CALLCODE: calling('CALLCODE', '0'),
  DELEGATECALL: calling('DELEGATECALL'),
  STATICCALL: calling('STATICCALL'),
  CREATE: `0x60206000f3 0 MSTORE 5 27 0 CREATE DUP1 ${KEEP} EXTCODEHASH ${KEEP}`,
  CREATE2: `0x60206000f3 0 MSTORE 9 5 27 0 CREATE2 DUP1 ${KEEP} EXTCODEHASH ${KEEP}`,
} // biome-ignore format: one table

/**
 * The number of zero bytes that form a valid input, for each precompile that does not accept 128. BLAKE2F's
 * input is also prefixed with a count of 12 rounds.
 */
const INPUT_BYTES: Readonly<Record<number, number>> = { 8: 0, 9: 209, 11: 256, 12: 160, 13: 512, 14: 288, 15: 384, 16: 64 } // biome-ignore format: one table

/**
 * The gas limit that the probe confirms. A request with a higher limit needs a separate confirmation from the
 * node.
 */
export const PROBED_GAS = 2_000_000n

export type EstimateName = 'transfer' | 'refund' | 'floor' | 'exactValue' | 'exactFee'

/** The calls of a probe. */
export interface ProbeCalls {
  /**
   * The first program runs the items. The second and third show the gas that a call starts with, without and
   * with a gas limit.
   */
  readonly programs: readonly [Program, Program, Program]
  /**
   * The snippets, followed by the calls to precompiles. The latter have no name and confirm nothing, but
   * their results are part of the profile's fingerprint, the hash by which a change in the node's behaviour
   * is noticed.
   */
  readonly items: readonly (Item & { readonly name?: string })[]
}

export interface BlockProbe extends ProbeCalls {
  /** The programs for `eth_estimateGas`, each with the fraction by which the node's result may differ. */
  readonly estimates: Readonly<Record<EstimateName, Program & { readonly tolerance: number }>>
  /** The calls of the short probe. Only its first program is its own, and it has the same estimates. */
  readonly short: ProbeCalls
}

let probe: BlockProbe | undefined

/** Returns the block probe, which is the same for every block. */
export function blockProbe(): BlockProbe {
  probe ??= buildProbe()
  return probe
}

function buildProbe(): BlockProbe {
  const stateDiff = Object.fromEntries(
    [1n, 3n, BigInt(MAX)].map((slot) => [`0x${hexOf(slot)}`, `0x${hexOf(1)}` as const]),
  )
  const accounts: Record<Hex, ProgramAccount> = {
    [ECHO]: {
      code: assemble(`CALLER ${KEEP} ADDRESS ${KEEP} CALLVALUE ${KEEP} GAS ${KEEP} MSIZE 0 RETURN`),
      balance: '0x0',
    },
    [FUNDED]: { code: '0x', balance: '0x123456789abcdef01' },
    [EMPTY]: { code: '0x', balance: '0x0' },
    [HALTING]: { code: HALTING_CODE, balance: '0x1' },
    [DELEGATING]: { code: `0xef0100${ECHO.slice(2)}`, balance: '0x0' },
    // Fix the balance of the default sender, because a node might otherwise give it ether for the call.
    [DEFAULT_SENDER]: { code: '0x', balance: '0x77' },
  }

  const snippets = Object.entries(SNIPPETS).map(([name, text], i) => {
    const hasStorage = /SLOAD|SSTORE/.test(text)
    accounts[spare(i)] = {
      code: assemble(`${text} MSIZE 0 REVERT`),
      balance: '0x9',
      ...(hasStorage && { stateDiff }),
    }
    return {
      name,
      to: spare(i),
      gas: hasStorage || /CREATE|base|depth|value/.test(name) ? 3_000_000 : 100_000,
      input: 'c0ffee',
    }
  })

  const precompiles = [...Array.from({ length: 17 }, (_, i) => i + 1), 0x100].map((number): Item => {
    const input = (number === 9 ? '0000000c' : '') + '00'.repeat(INPUT_BYTES[number] ?? 128)
    return { to: `0x${hexOf(number, 20)}`, gas: 250_000, input }
  })

  const items = [...snippets, ...precompiles]
  const { call, overrides } = driverFor(items)
  const limited = driverFor([{ to: EMPTY, gas: 0, input: 'c0ffee00'.repeat(50) }], {
    gas: `0x${PROBED_GAS.toString(16)}`,
  })
  const programs = [{ call, overrides: { ...overrides, ...accounts } }, driverFor([]), limited] as const
  return { programs, estimates: buildEstimates(), items, short: shorten({ programs, items }) }
}

/** Leaves out the items whose results only a fork can change. */
function shorten({ programs: [all, ...others], items: allItems }: ProbeCalls): ProbeCalls {
  const names: readonly unknown[] = [...ENVIRONMENT, 'GASPRICE']
  const items = allItems.filter(({ name }) => names.includes(name))

  const used: readonly string[] = [DRIVER, DEFAULT_SENDER, ...items.map(({ to }) => to)]
  const accounts = Object.entries(all.overrides ?? {}).filter(([address]) => used.includes(address))
  const first = { call: driverFor(items).call, overrides: Object.fromEntries(accounts) }
  return { programs: [first, ...others], items }
}

/**
 * Builds the probe's estimates. Their input is incompressible, so that any gas for L1 data shows in the
 * result. In `floor`, the input alone decides the estimate.
 *
 * The last two show a fee that the node takes from the sender's balance instead, as Scroll does for L1 data.
 * Their sender holds exactly the value, and exactly the value and the gas fee.
 */
function buildEstimates(): BlockProbe['estimates'] {
  const { sender, balance, value, nonce, feeCap, tip } = EXAMPLE
  const paid = { from: sender, value, nonce, maxFeePerGas: feeCap, maxPriorityFeePerGas: tip }
  const one = `0x${hexOf(1)}` as const
  const overrides: Record<Hex, ProgramAccount> = {
    [sender]: { code: '0x', balance },
    [FUNDED]: { code: '0x', balance: '0x1' },
    [REFUNDED]: {
      code: assemble('0 1 SSTORE 1 2 SSTORE 1 3 SSTORE'),
      balance: '0x0',
      stateDiff: { [one]: one },
    },
  }

  // Pay a contract, because a node may estimate a plain transfer without computing what the sender can afford.
  const holding = (wei: bigint): Record<Hex, ProgramAccount> => ({
    [sender]: { code: '0x', balance: `0x${wei.toString(16)}` },
    [STOPPING]: { code: assemble('STOP'), balance: '0x1' },
  })

  const words = Array.from({ length: 32 }, (_, i) => hexOf(BigInt.asUintN(256, 7n ** BigInt(200 + i))))
  const data = `0x${words.join('')}${'00'.repeat(256)}` as const
  return {
    transfer: { call: { ...paid, to: FUNDED }, overrides, tolerance: 0 },
    refund: { call: { ...paid, to: REFUNDED, data }, overrides, tolerance: ESTIMATE_TOLERANCE },
    floor: { call: { ...paid, to: FUNDED, data }, overrides, tolerance: ESTIMATE_TOLERANCE },
    exactValue: {
      call: { from: sender, to: STOPPING, value },
      overrides: holding(BigInt(value)),
      tolerance: ESTIMATE_TOLERANCE,
    },
    exactFee: {
      call: { ...paid, to: STOPPING },
      overrides: holding(BigInt(value) + TRANSACTION_GAS * BigInt(feeCap)),
      tolerance: ESTIMATE_TOLERANCE,
    },
  }
}
