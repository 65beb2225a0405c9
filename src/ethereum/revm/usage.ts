/**
 * Decodes the *usage* of a portable call: the features of the EVM and the accounts on which its result
 * depends. The replica checks them against what the node has confirmed. The EVM records them only for such
 * calls (`Usage::write` in crates/evm/src/guard.rs).
 */
import type { Hex } from '#base/lib/bytes.ts'
import { FlatReader } from './flat-bytes.ts'

const USAGE_FLAGS = {
  readsGas: 1, readsFees: 2, halts: 4, movesValue: 8, creates: 16, inspectsSystem: 32, hasSystemSender: 64,
} as const // biome-ignore format: one table

/** One call within a run. */
export interface Callee {
  /**
   * The called address. For a system account, it is followed by the selector, or by the size of a
   * precompile's input.
   */
  readonly key: Hex
  /** The gas that the call used, or 0 if its frame halted. */
  readonly gasUsed: number
  /** True if the call or an enclosing frame halted, which hides the gas that the call used. */
  readonly isHidden: boolean
  /** The call's input, truncated to 4 KiB. */
  readonly input: Uint8Array
}

/** The features of the EVM and the accounts on which a run's result depends. */
export interface Usage {
  /** True if the run executed GAS other than right before a call. */
  readonly readsGas: boolean
  /** True if the run executed GASPRICE or BASEFEE, or used a balance that fees may change. */
  readonly readsFees: boolean
  /** True if a frame failed and lost all its gas. */
  readonly halts: boolean
  readonly movesValue: boolean
  readonly creates: boolean
  /** True if the run accessed a system account without calling it. */
  readonly inspectsSystem: boolean
  readonly hasSystemSender: boolean
  /** The calls to system accounts: the first with each key, in the order of the run. */
  readonly systemCallees: readonly Callee[]
  /**
   * The calls to all other accounts. They are left for {@link decodeCallees}, because a Multicall has
   * hundreds and they are rarely needed.
   */
  readonly encodedCallees: Uint8Array
}

/**
 * Reads the usage that follows the outcome of a run. Returns undefined if the run was not a portable call.
 */
export function decodeUsage(reader: FlatReader): Usage | undefined {
  if (reader.isAtEnd()) return undefined

  const flags = reader.u8()
  return {
    readsGas: (flags & USAGE_FLAGS.readsGas) !== 0,
    readsFees: (flags & USAGE_FLAGS.readsFees) !== 0,
    halts: (flags & USAGE_FLAGS.halts) !== 0,
    movesValue: (flags & USAGE_FLAGS.movesValue) !== 0,
    creates: (flags & USAGE_FLAGS.creates) !== 0,
    inspectsSystem: (flags & USAGE_FLAGS.inspectsSystem) !== 0,
    hasSystemSender: (flags & USAGE_FLAGS.hasSystemSender) !== 0,
    systemCallees: readSystemCallees(reader),
    encodedCallees: reader.sized(),
  }
}

/** Reads the calls to system accounts. Most runs have none, in which case nothing is copied. */
function readSystemCallees(reader: FlatReader): Callee[] {
  const length = reader.u32()
  return length === 0 ? [] : decodeCallees(reader.bytes(length))
}

/** Decodes a list of calls. */
export function decodeCallees(bytes: Uint8Array): Callee[] {
  const callees: Callee[] = []
  for (const reader = new FlatReader(bytes); !reader.isAtEnd();)
    callees.push({
      key: reader.sizedHex(),
      gasUsed: Number(reader.u64()),
      isHidden: reader.u8() === 1,
      input: reader.sized(),
    })
  return callees
}
