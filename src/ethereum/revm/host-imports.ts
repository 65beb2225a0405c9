/**
 * The host functions that the EVM imports, in either build. An import never throws into the EVM,
 * because the exception would unwind past Rust frames. Instead, an exception from a state read is stored and
 * rethrown after Rust returns, and a missing key is recorded. Either aborts the run.
 */
import { assert } from '#base/lib/assert.ts'
import { toHex } from '#base/lib/bytes.ts'
import { type Pace, unpaced } from '#base/lib/pace.ts'
import { type EvmInstance, type WasmImports, nativeCode } from './module.ts'
import type { HostState, MissingKey } from './evm-values.ts'
import { type RunWatcher, dispatchEvents } from './run-watcher.ts'

const ACCOUNT_BYTES = 72
const TICK = { continue: 0, abort: 1, suspend: 2 } as const
/** The EVM stops at the first missing key, so this limit is only a safeguard. */
const MISSING_KEYS_MAX = 16

/** The state that the imports of one instance read, and the failures since the run began. */
export interface Host {
  readonly imports: WasmImports
  state: HostState | undefined
  pace: Pace
  /** Present if the current run may be suspended. */
  isSliceOver: (() => boolean) | undefined
  /** The watcher of the current run. */
  watcher: RunWatcher | undefined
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
  /** Code can make many reads without a jump, so each read that reaches the host also calls `pace`. */
  const state = (): HostState => {
    assert(host.state !== undefined, 'state must be bound before a run')
    host.pace()
    return host.state
  }
  const failed = (by: unknown): number => {
    host.error = { by }
    return -1
  }
  const noted = (key: MissingKey): number => {
    if (host.missing.length < MISSING_KEYS_MAX) host.missing.push(key)
    return -1
  }
  const host: Host = {
    state: undefined,
    pace: unpaced,
    isSliceOver: undefined,
    watcher: undefined,
    error: undefined,
    missing: [],
    imports: {
      account(address, out) {
        try {
          const found = state().account(bytes(address, 20), bytes(out, ACCOUNT_BYTES))
          return found < 0 ? noted({ kind: 'account', address: toHex(bytes(address, 20)) }) : found
        } catch (by) {
          return failed(by)
        }
      },
      storage(address, slot, out) {
        try {
          const found = state().slot(bytes(address, 20), bytes(slot, 32), bytes(out, 32))
          if (found >= 0) return found
          return noted({ kind: 'slot', address: toHex(bytes(address, 20)), slot: toHex(bytes(slot, 32)) })
        } catch (by) {
          return failed(by)
        }
      },
      code(hash, outPointer) {
        try {
          const code = state().code(bytes(hash, 32))
          if (code === undefined) return noted({ kind: 'code', hash: toHex(bytes(hash, 32)) })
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
          return found < 0 ? noted({ kind: 'blockHash', number }) : found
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
          // This import cannot abort the run. Skip the work: the result of the run is discarded.
          return bytes(out, GAS_USED_BYTES).fill(0).length
        }
        return nativeCode()?.precompile(spec, address, gas, input, bytes(out, capacity)) ?? 0
      },
      select() {
        try {
          return host.state?.select?.() ?? 0
        } catch {
          return 0 // the first read then meets the same error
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

const GAS_USED_BYTES = 4
const MODEXP = 5
const BLAKE2F = 9
const SHA256 = 2
const RIPEMD160 = 3
/** The exponent's length times the square of the operands' length, in bytes: 256 for each. */
const MODEXP_WORK_MAX = 2 ** 24

/**
 * Returns whether a precompile may run for more than some milliseconds. Only the gas cap limits its input, the
 * rounds of BLAKE2 F and the work of MODEXP, and a node's cap may be far above the default.
 */
function isLongPrecompile(address: number, input: Uint8Array): boolean {
  if (address === BLAKE2F) return input[0] !== 0 || input[1] !== 0
  if (address === MODEXP && modexpWork(input) > MODEXP_WORK_MAX) return true
  return input.length > (address === SHA256 || address === RIPEMD160 ? 1_048_576 : 16_384)
}

function modexpWork(input: Uint8Array): number {
  const lengthAt = (at: number): number =>
    input.subarray(at, at + 32).reduce((sum, byte) => 256 * sum + byte, 0)
  const base = lengthAt(0)
  const exponent = lengthAt(32)
  const modulus = lengthAt(64)
  // RSA verifiers pad a short exponent with zeros.
  const digits = input.subarray(96 + base, 96 + base + exponent)
  const first = digits.findIndex((byte) => byte !== 0)
  return Math.max(base, modulus) ** 2 * (first < 0 ? 1 : exponent - first)
}
