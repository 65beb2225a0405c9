/** Hash functions. */
import { hashInstance, keccakInstance, nativeCode } from './core.ts'

/** For shorter input, calling native code costs more than it saves. */
const NATIVE_BYTES_MIN = 136
const nativeHash = new Uint8Array(32)

/** keccak-256 (Yellow Paper's KEC), 32 bytes. */
export function keccak256(data: Uint8Array): Uint8Array {
  return new Uint8Array(transientKeccak256(data)) // cheaper than `slice`
}

/** The same, valid until the next hash. */
export function transientKeccak256(data: Uint8Array): Uint8Array {
  const keccak = data.length < NATIVE_BYTES_MIN ? undefined : nativeCode()?.keccak
  if (keccak === undefined) return keccakInstance().hash(data)
  keccak(data, nativeHash)
  return nativeHash
}

/** SHA-256, 32 bytes (EIP-7685's requests hash). */
export function sha256(data: Uint8Array): Uint8Array {
  const core = hashInstance()
  core.input(data)
  core.exports.sha256(data.length)
  return core.output()
}
