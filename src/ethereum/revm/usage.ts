/** Decodes what a guarded run has depended on, as `Usage::write` in crates/evm/src/guard.rs reports it. */
import type { Hex } from '#base/lib/bytes.ts'
import { FlatReader } from './flat-bytes.ts'

const USAGE_FLAGS = {
  readsGas: 1, readsFees: 2, halts: 4, movesValue: 8, creates: 16, inspectsSystem: 32, hasSystemSender: 64,
} as const // biome-ignore format: one table

/** One call within a run. */
export interface Callee {
  /** The address. That of a system account is followed by the selector, or by the size of a precompile's input. */
  readonly key: Hex
  /** It is 0 if the frame halted. */
  readonly gasUsed: number
  /** True if it or a frame around it halted, which hides the gas that it used. */
  readonly isHidden: boolean
  /** At most its first 4 KiB. */
  readonly input: Uint8Array
}

export interface Usage {
  /** It ran GAS other than right before a call. */
  readonly readsGas: boolean
  /** It ran GASPRICE or BASEFEE, or used a balance that fees may change. */
  readonly readsFees: boolean
  /** A frame failed and lost all its gas. */
  readonly halts: boolean
  readonly movesValue: boolean
  readonly creates: boolean
  /** It accessed a system account without calling it. */
  readonly inspectsSystem: boolean
  readonly hasSystemSender: boolean
  /** The first call with each key, in the order of the run. */
  readonly systemCallees: readonly Callee[]
  /** The calls to all other accounts, for {@link decodeCallees}. A Multicall has hundreds, which are rarely needed. */
  readonly encodedCallees: Uint8Array
}

/** Reads the usage that follows the outcome of a run. Returns undefined if the run was not guarded. */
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

/** Most runs have none, which then costs no copy. */
function readSystemCallees(reader: FlatReader): Callee[] {
  const length = reader.u32()
  return length === 0 ? [] : decodeCallees(reader.bytes(length))
}

/** Decodes a list of calls. */
export function decodeCallees(bytes: Uint8Array): Callee[] {
  const callees: Callee[] = []
  for (const reader = new FlatReader(bytes); !reader.isAtEnd(); )
    callees.push({
      key: reader.sizedHex(),
      gasUsed: Number(reader.u64()),
      isHidden: reader.u8() === 1,
      input: reader.sized(),
    })
  return callees
}
