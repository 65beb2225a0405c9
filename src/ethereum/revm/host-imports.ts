/**
 * The host functions that the EVM imports, in its WebAssembly build and in its native one. An import never
 * throws into the EVM, because the exception would unwind past Rust frames. Instead, an exception from a
 * state read is stored and rethrown after Rust returns. A *missing* key, whose value the state does not know,
 * is recorded. Either aborts the run, which is the current execution of a call or transaction.
 */
import { assert } from '#base/lib/assert.ts'
import { toHex } from '#base/lib/bytes.ts'
import { type Pace, unpaced } from '#base/lib/pace.ts'
import { type EvmInstance, type WasmImports, nativeCode } from './module.ts'
import type { HostState, MissingKey, NativeContracts, NativeResult } from './evm-values.ts'
import { FlatWriter } from './flat-bytes.ts'
import { type RunWatcher, dispatchEvents } from './run-watcher.ts'

const ACCOUNT_BYTES = 72
const TICK = { continue: 0, abort: 1, suspend: 2 } as const
/** The EVM stops at the first missing key, so this limit is only a safeguard. */
const MISSING_KEYS_MAX = 16
/** The initial size of the buffer for the result of a native contract. */
const NATIVE_RESULT_BYTES = 128

/** The state that the imports of one instance read, and the failures since the run began. */
export interface Host {
  readonly imports: WasmImports
  state: HostState | undefined
  nativeContracts: NativeContracts | undefined
  /**
   * A cancellation point, which throws if the run must end. Before a slow precompile, its argument is `long`.
   */
  pace: Pace
  /** Returns true once the run's time slice has ended. It is present only if the run may be suspended. */
  isSliceOver: (() => boolean) | undefined
  /** The tracing callbacks of the current run. */
  watcher: RunWatcher | undefined
  /** The exception that an import has caught. It is wrapped, because anything can be thrown, even undefined. */
  error: { readonly by: unknown } | undefined
  missing: MissingKey[]
}

/**
 * Creates the host imports for one EVM.
 *
 * @param getInstance returns the instance that calls these imports
 */
export function createHost(getInstance: () => EvmInstance): Host {
  const bytes = (at: number, length: number): Uint8Array => getInstance().view(at, length)

  /**
   * Returns the state for one read. It also calls `pace`, because code can make many reads without a jump,
   * and so without reaching `tick`, the import with which the EVM polls for cancellation.
   */
  const state = (): HostState => {
    assert(host.state !== undefined, 'state must be bound before a run')
    host.pace()
    return host.state
  }

  const failed = (by: unknown): number => {
    host.error = { by }
    return -1
  }
  const missed = (key: MissingKey): number => {
    if (host.missing.length < MISSING_KEYS_MAX) host.missing.push(key)
    return -1
  }

  const writer = new FlatWriter(NATIVE_RESULT_BYTES)
  const host: Host = {
    state: undefined,
    nativeContracts: undefined,
    pace: unpaced,
    isSliceOver: undefined,
    watcher: undefined,
    error: undefined,
    missing: [],
    imports: {
      account(address, out) {
        try {
          const found = state().account(bytes(address, 20), bytes(out, ACCOUNT_BYTES))
          return found < 0 ? missed({ kind: 'account', address: toHex(bytes(address, 20)) }) : found
        } catch (by) {
          return failed(by)
        }
      },
      storage(address, slot, out) {
        try {
          const found = state().slot(bytes(address, 20), bytes(slot, 32), bytes(out, 32))
          if (found >= 0) return found
          return missed({ kind: 'slot', address: toHex(bytes(address, 20)), slot: toHex(bytes(slot, 32)) })
        } catch (by) {
          return failed(by)
        }
      },
      code(hash, outPointer) {
        try {
          const code = state().code(bytes(hash, 32))
          if (code === undefined) return missed({ kind: 'code', hash: toHex(bytes(hash, 32)) })
          if (code.length > 0) getInstance().provideCode(code, outPointer)
          return code.length
        } catch (by) {
          return failed(by)
        }
      },
      block_hash(low, high, out) {
        const number = (high >>> 0) * 2 ** 32 + (low >>> 0)
        try {
          const found = state().blockHash(number, bytes(out, 32))
          return found < 0 ? missed({ kind: 'blockHash', number }) : found
        } catch (by) {
          return failed(by)
        }
      },
      precompile(spec, address, gas, inputAt, length, out, capacity) {
        const input = bytes(inputAt >>> 0, length)
        try {
          if (isLongPrecompile(address, input)) host.pace('long')
        } catch (by) {
          host.error = { by }
          // Skip the work and report no gas and no output, because this import cannot abort the run. The run's result is
          // discarded anyway.
          bytes(out, GAS_USED_BYTES).fill(0)
          return GAS_USED_BYTES
        }
        return nativeCode()?.precompile(spec, address, gas, input, bytes(out, capacity)) ?? 0
      },
      native_contract(addressAt, inputAt, length, out, capacity) {
        if (host.nativeContracts === undefined) return 0
        try {
          const address = bytes(addressAt, 20)
          const slots: Uint8Array[] = []
          const result = host.nativeContracts(address, bytes(inputAt >>> 0, length), (slot) => {
            const value = new Uint8Array(32)
            if (state().slot(address, slot, value) < 0)
              missed({ kind: 'slot', address: toHex(address), slot: toHex(slot) })
            slots.push(slot)
            return value
          })
          if (host.missing.length > 0) return -1
          if (result === undefined) return 0

          const encoded = encodeNativeResult(writer.restart(), result, slots)
          bytes(out, capacity).set(encoded)
          return encoded.length
        } catch (by) {
          return failed(by)
        }
      },
      cachedAt() {
        try {
          return host.state?.cachedAt?.()
        } catch (by) {
          host.error ??= { by }
          return undefined
        }
      },
      tick() {
        try {
          host.pace()
          return host.isSliceOver?.() === true ? TICK.suspend : TICK.continue
        } catch (by) {
          host.error = { by }
          return TICK.abort
        }
      },
      record(events, length) {
        try {
          host.pace()
          assert(host.watcher !== undefined, 'events must be recorded only for a watched run')
          dispatchEvents(host.watcher, bytes(events, length))
          return 0
        } catch (by) {
          host.error = { by }
          return 1
        }
      },
    },
  }
  return host
}

/** Writes the layout that crates/evm/src/native_contract.rs reads. */
function encodeNativeResult(
  writer: FlatWriter,
  { gas, coldSlotGas, output }: NativeResult,
  slots: readonly Uint8Array[],
): Uint8Array {
  writer.u32(gas)
  writer.u32(coldSlotGas)
  writer.u8(slots.length)
  for (const slot of slots) writer.bytes(slot, 32)
  writer.bytes(output)
  return writer.written()
}

/** A precompile's result begins with the gas that it used, in this many bytes. */
const GAS_USED_BYTES = 4

// The addresses of precompiles.
const SHA256 = 2
const RIPEMD160 = 3
const MODEXP = 5
const BLAKE2F = 9

/**
 * The most work (see `modexpWork`) of a MODEXP that counts as quick: 256 × 256², for an exponent and operands
 * of 256 bytes each.
 */
const MODEXP_WORK_MAX = 2 ** 24
/** The longest input with which SHA-256 or RIPEMD-160 counts as quick. */
const HASH_INPUT_BYTES_MAX = 1_048_576
/** The longest input with which any other precompile counts as quick. */
const INPUT_BYTES_MAX = 16_384

/**
 * Returns whether a precompile may run for more than some milliseconds. Only the gas cap limits its input, the
 * rounds of BLAKE2 F and the work of MODEXP, and a node's cap may be far above the default.
 */
function isLongPrecompile(address: number, input: Uint8Array): boolean {
  // BLAKE2 F's input begins with the number of rounds, a big-endian u32. It is long from 65,536 rounds on.
  if (address === BLAKE2F) return input[0] !== 0 || input[1] !== 0
  if (address === MODEXP && modexpWork(input) > MODEXP_WORK_MAX) return true

  const isHash = address === SHA256 || address === RIPEMD160
  return input.length > (isHash ? HASH_INPUT_BYTES_MAX : INPUT_BYTES_MAX)
}

/** Estimates the work of a MODEXP: the exponent's length times the square of the operands' length, in bytes. */
function modexpWork(input: Uint8Array): number {
  const lengthAt = (at: number): number =>
    input.subarray(at, at + 32).reduce((sum, byte) => 256 * sum + byte, 0)
  const base = lengthAt(0)
  const exponent = lengthAt(32)
  const modulus = lengthAt(64)

  // Ignore the exponent's leading zeros, because RSA verifiers pad a short exponent with them.
  const digits = input.subarray(96 + base, 96 + base + exponent)
  const first = digits.findIndex((byte) => byte !== 0)
  return Math.max(base, modulus) ** 2 * (first < 0 ? 1 : exponent - first)
}
