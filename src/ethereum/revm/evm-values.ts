/**
 * The input and output types of the EVM. They are independent of headers, JSON-RPC and the store. A *run* is
 * one execution of a call or transaction, and the *host* is the TypeScript side, which provides the state.
 */
import type { Hex } from '#base/lib/bytes.ts'
import type { Usage } from './usage.ts'

/**
 * State as the EVM reads it; `ethereum/chain/state-view.ts` implements it. A lookup writes its value to
 * `out`, and returns 1 if it has found the key, 0 if the key is absent from the state, and −1 if the key is
 * missing, which means that the host does not know its value. The arrays are valid only during the call.
 */
export interface HostState {
  account(address: Uint8Array, out: Uint8Array): number
  slot(address: Uint8Array, slot: Uint8Array, out: Uint8Array): number
  code(codeHash: Uint8Array): Uint8Array | undefined
  blockHash(number: number, out: Uint8Array): number
  /**
   * Returns the block number under which the thread's state cache (store/state-cache.ts) has this state, or
   * undefined if it cannot be read there. The number is valid until another state is read. With it, the
   * native EVM calls `account` and `slot` only for keys that are not cached, and for contracts whose code it lacks.
   */
  cachedAt?(): number | undefined
}

/** revm's SpecId, in its numbering. */
export const SPEC = {
  frontier: 0, homestead: 1, tangerine: 2, spuriousDragon: 3, byzantium: 4, petersburg: 5, istanbul: 6, berlin: 7, london: 8,
  merge: 9, shanghai: 10, cancun: 11, prague: 12, osaka: 13, amsterdam: 14,
} as const // biome-ignore format: one table
export type Spec = (typeof SPEC)[keyof typeof SPEC]

export interface EvmEnvironment {
  /**
   * `call` follows eth_call: nonce, base fee, sender's code, block gas limit and chain id are not checked,
   * but the balance is.
   */
  readonly checks: 'transaction' | 'call'
  /**
   * The most gas that a `call` may spend on execution; the rest of its limit is for state (EIP-8037). If
   * absent, the entire limit is available for execution.
   */
  readonly executionGasMax?: bigint
  readonly spec: Spec
  readonly chainId: bigint
  readonly number: number
  readonly timestamp: number
  readonly gasLimit: bigint
  readonly baseFee: bigint
  /**
   * True if the block has no base fee, even if its fork's rules have one. A call in such a block uses legacy
   * fees.
   */
  readonly legacyFees?: boolean
  readonly beneficiary: Uint8Array
  readonly difficulty: bigint
  /** Slot of the beacon chain, from Amsterdam on (EIP-7843). */
  readonly slot?: bigint | undefined
  /** From the Merge on. */
  readonly prevRandao?: Uint8Array | undefined
  /** From Cancun on. */
  readonly blob?:
    | {
        readonly excessGas: bigint
        /** Wei per blob gas. */
        readonly gasPrice: bigint
        /** The fork's update fraction of the blob base fee (EIP-4844). */
        readonly fraction: bigint
        readonly blobsPerTransactionMax: number
      }
    | undefined
  /**
   * Precompiles that are not at their fork's address. The set of warm addresses does not change, as in geth.
   */
  readonly precompiles?: readonly PrecompileChange[]
  /** Chain-specific rules. Absent on Ethereum. */
  readonly chain?: EvmChainRules | undefined
  /**
   * The gas that the node charges on top of five of the fork's prices: three for cold accounts and slots, and
   * two for SSTORE (`add_to_prices` in crates/evm/src/guard.rs).
   */
  readonly surcharges?: readonly number[]
  /**
   * The opcodes that a portable call may run: 32 bytes with one bit for each. Setting this makes the run
   * *guarded* (crates/evm/src/guard.rs): the EVM records what the result depends on, and ends a run that
   * cannot be portable. Such a run is `invalid`, with one of these reasons:
   *
   * - `opcode`: it runs an opcode outside this set.
   * - `halt`: it halts in an unusual way.
   * - `size`: its calls are too deep, too many or too large.
   * - `no_code`: it uses an account at which the chain may run native code.
   */
  readonly confirmedOpcodes?: Uint8Array
  /** If absent, the bytecode of a native contract runs like any other. */
  readonly nativeContracts?: NativeContracts | undefined
}

/**
 * Computes the result of a CALL or STATICCALL without value to a *native contract*, an account whose bytecode is the
 * marker 0xef (crates/evm/src/native_contract.rs). If it returns undefined, the marker runs, which is an undefined
 * opcode. The arrays are valid only during the call.
 */
export type NativeContracts = (
  address: Uint8Array,
  input: Uint8Array,
  load: LoadSlot,
) => NativeResult | undefined

/** Reads a slot of a native contract as it was before the run, and warms it. The marker cannot change any. */
export type LoadSlot = (slot: Uint8Array) => Uint8Array

/** The output and the loaded slots may have 1,000 bytes in all. */
export interface NativeResult {
  readonly output: Uint8Array
  /** The gas of the call if all its slots are warm. */
  readonly gas: number
  /** The further gas for each slot that is not. */
  readonly coldSlotGas: number
}

/** `RuleSet` of crates/evm/src/rules. Ethereum's number is 0. */
export const RULE_SET = { opStack: 1, bor: 2 } as const

/** How a chain's EVM differs from Ethereum's within a transaction. */
export interface EvmChainRules {
  readonly ruleSet: (typeof RULE_SET)[keyof typeof RULE_SET]
  /** The address that receives the base fee. If undefined, the base fee is burnt. */
  readonly baseFeeRecipient: Uint8Array | undefined
  /** Replaces the code size limit of EIP-170. */
  readonly codeBytesMax?: number
  /** Replaces the gas cap of EIP-7825. */
  readonly transactionGasMax?: bigint
  /** Replaces the prices and refunds of SLOAD and SSTORE. */
  readonly storageGas?: 'pip88'
  /** Each of bor's system calls begins with the warm keys and transient storage of a new transaction. */
  readonly resetsSystemCalls?: true
  readonly precompiles: readonly PrecompileRule[]
}

/**
 * The versions of a precompile that a chain can select. `fork` is Ethereum's precompile at the same fork, and
 * `pip88` the same at Polygon's price. `rip7212` is P256VERIFY at half of Osaka's price.
 */
export const PRECOMPILE_VERSIONS = ['absent', 'fork', 'osaka', 'rip7212', 'pip88'] as const

export interface PrecompileRule {
  /** The address as a number. */
  readonly number: number
  readonly version: (typeof PRECOMPILE_VERSIONS)[number]
  /** The longest input that the precompile accepts. */
  readonly inputBytesMax?: number
}

/**
 * The payment of an OP stack transaction: a deposit's mint, or the fees on top of gas. Amounts are in wei.
 */
export type Payment =
  /** An invalid deposit mints and uses all its gas, but does not run. */
  | { readonly kind: 'deposit'; readonly mint: bigint; readonly isInvalid: boolean }
  | {
      readonly kind: 'surcharge'
      readonly l1Fee: bigint
      readonly operatorPerMillionGas: bigint
      readonly operatorConstant: bigint
    }

export interface PrecompileChange {
  readonly at: Uint8Array
  /** The original address of the precompile that runs at `at`. If absent, the account's own code runs. */
  readonly runs?: Uint8Array
}

interface EvmAuthorization {
  readonly chainId: bigint
  readonly address: Uint8Array
  readonly nonce: bigint
  readonly yParity: number
  readonly r: bigint
  readonly s: bigint
}

export interface EvmTransaction {
  readonly type: number
  readonly from: Uint8Array
  /** The recipient. It is absent for a contract creation. */
  readonly to?: Uint8Array | undefined
  readonly gas: bigint
  /** The gas price or, for types 2 and up, the fee cap. */
  readonly gasPrice: bigint
  readonly priorityFee?: bigint | undefined
  readonly value: bigint
  readonly nonce: bigint
  readonly chainId?: bigint | undefined
  readonly data: Uint8Array
  readonly accessList?:
    | readonly { readonly address: Uint8Array; readonly storageKeys: readonly Uint8Array[] }[]
    | undefined
  readonly blobHashes?: readonly Uint8Array[] | undefined
  readonly maxFeePerBlobGas?: bigint | undefined
  readonly authorizationList?: readonly EvmAuthorization[] | undefined
  readonly payment?: Payment | undefined
}

/** A call by the system address 0xff…fe. */
export interface SystemCall {
  readonly to: Uint8Array
  readonly data: Uint8Array
}

/** A withdrawal or a reward. The sum for an address is below 2^128. */
export interface Credit {
  readonly address: Uint8Array
  readonly wei: bigint
}

export interface EvmLog {
  readonly address: Uint8Array
  readonly topics: readonly Uint8Array[]
  readonly data: Uint8Array
}

/** How a transaction's gas is settled. From Amsterdam on, a block's gas is the larger of two totals (EIP-8037). */
export interface GasSettlement {
  /** The transaction's contribution to the block's regular gas. */
  readonly regular: bigint
  /** Its contribution to the block's state gas. */
  readonly state: bigint
  /** The refund after the cap of EIP-3529, and before the floor of EIP-7623 applies. */
  readonly refund: bigint
}

interface RunResult {
  /** The gas after refunds, and at least the floor of EIP-7623. Receipts have this value. */
  readonly gasUsed: bigint
  /** The gas before refunds. */
  readonly gasSpent: bigint
  readonly settlement: GasSettlement
  readonly output: Uint8Array
  /** Empty for a failed run, unless the chain logs fees. */
  readonly logs: readonly EvmLog[]
  /** What the run depended on. It is present only if the run was guarded (see `confirmedOpcodes`). */
  readonly usage?: Usage
}

/** State that the run read and the host does not have. */
export type MissingKey =
  | { readonly kind: 'account'; readonly address: Hex }
  | { readonly kind: 'slot'; readonly address: Hex; readonly slot: Hex }
  | { readonly kind: 'code'; readonly hash: Hex }
  | { readonly kind: 'blockHash'; readonly number: number }

export interface Halted extends RunResult {
  readonly kind: 'halt'
  /** revm's name for the halt reason. */
  readonly reason: string
  /**
   * The instruction at which the outermost frame stopped, and the number of items on its stack. Both are
   * meaningless if that frame ran no code.
   */
  readonly opcode: number
  readonly stackItems: number
  /** The operand in the code of a `DUPN`, `SWAPN` or `EXCHANGE` (EIP-8024). */
  readonly immediate: number
  /**
   * If a memory instruction or a creation failed because of its cost or size, its operands, top of the stack
   * first. Topics and salts are not included. Empty if the instruction's constant gas was not paid.
   */
  readonly operands: readonly bigint[]
}

export type EvmOutcome =
  | (RunResult & { readonly kind: 'success'; readonly created?: Uint8Array })
  | (RunResult & { readonly kind: 'revert' })
  | Halted
  /** The transaction is not valid in this block. `reason` is revm's message. */
  | { readonly kind: 'invalid'; readonly reason: string }
  | { readonly kind: 'missing'; readonly keys: readonly MissingKey[] }

export interface BlockChange {
  readonly address: Uint8Array
  readonly exists: boolean
  readonly existed: boolean
  /**
   * True if the account's existence, nonce, balance or code hash changed. Otherwise it is listed for its
   * slots or because it was wiped.
   */
  readonly changed: boolean
  /**
   * The account was deleted at the end of a transaction of the block. All its non-zero slots after the block
   * are listed.
   */
  readonly wiped: boolean
  readonly nonce: bigint
  readonly balance: Uint8Array
  readonly codeHash: Uint8Array
  readonly slots: readonly { readonly key: Uint8Array; readonly value: Uint8Array }[]
}

/** The net changes of a block. An account or slot with the same value before and after it is not included. */
export interface BlockChanges {
  readonly accounts: readonly BlockChange[]
  /** The new codes of accounts. */
  readonly codes: readonly { readonly hash: Uint8Array; readonly code: Uint8Array }[]
  /** RLP of the block's access list (EIP-7928), from Amsterdam on. */
  readonly accessList?: Uint8Array
}
