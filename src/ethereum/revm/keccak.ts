/**
 * The keccak-256 and SHA-256 hash functions. They run in WebAssembly, except that long keccak inputs use the
 * native addon if it is installed.
 */
import { hashInstance, keccakInstance, nativeCode } from './module.ts'

/** The shortest input that is hashed in native code. For a shorter one, the call costs more than it saves. */
const NATIVE_BYTES_MIN = 136
const nativeHash = new Uint8Array(32)

/** Computes the 32-byte keccak-256 hash (the Yellow Paper's KEC) into a new array. */
export function keccak256(data: Uint8Array): Uint8Array {
  return new Uint8Array(transientKeccak256(data)) // cheaper than `slice`
}

/** Computes keccak-256 without allocating. The result is valid only until the next hash is computed. */
export function transientKeccak256(data: Uint8Array): Uint8Array {
  const keccak = data.length < NATIVE_BYTES_MIN ? undefined : nativeCode()?.keccak
  if (keccak === undefined) return keccakInstance().hash(data)
  keccak(data, nativeHash)
  return nativeHash
}

/** Computes the 32-byte SHA-256 hash, as used for the requests hash of EIP-7685. */
export function sha256(data: Uint8Array): Uint8Array {
  const instance = hashInstance()
  instance.input(data)
  instance.exports.sha256(data.length)
  return instance.output()
}
