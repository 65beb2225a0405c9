/**
 * secp256k1 signature recovery (ecrecover; Yellow Paper appendix F). Uses the native addon if it is
 * installed, and WebAssembly otherwise.
 */
import { bigintTo, concatBytes } from '#base/lib/bytes.ts'
import { hashInstance, nativeCode } from './module.ts'
import { SPEC } from './evm-values.ts'

const ORDER = 0xfffffffffffffffffffffffffffffffebaaedce6af48a03bbfd25e8cd0364141n
export const ECRECOVER = { address: 1, gas: 3_000, inputBytes: 128, outputBytes: 36 } as const

// These buffers are reused, because V8 must move a new array off its heap before native code can access it.
const input = new Uint8Array(ECRECOVER.inputBytes)
const output = new Uint8Array(ECRECOVER.outputBytes)

/**
 * Recovers the 20-byte address that signed a message hash, or returns undefined if the signature is invalid.
 */
export function recoverAddress(
  messageHash: Uint8Array,
  yParity: number,
  r: bigint,
  s: bigint,
): Uint8Array | undefined {
  if (r <= 0n || s <= 0n || r >= ORDER || s >= ORDER || yParity < 0 || yParity > 1) return undefined

  // Try the native ECRECOVER precompile, whose input is hash ‖ v ‖ r ‖ s.
  input.set(messageHash, 0)
  input[63] = 27 + yParity
  input.set(bigintTo(r, 32), 64)
  input.set(bigintTo(s, 32), 96)
  const written = nativeCode()?.precompile(SPEC.frontier, ECRECOVER.address, ECRECOVER.gas, input, output)
  if (written === output.length) return output.slice(-20)

  // Fall back to WebAssembly, whose input is hash ‖ r ‖ s ‖ parity.
  const instance = hashInstance()
  instance.input(concatBytes(messageHash, input.subarray(64), Uint8Array.of(yParity)))
  return instance.exports.recover() === 1 ? instance.output() : undefined
}
