/**
 * Loads the WebAssembly module (revm) into a thread, together with the fastest native code available on this
 * platform: Drover's addon, else the `secp256k1` package, else none. Results are the same in all three cases;
 * only the speed differs (decisions 18 and 59 in docs/decisions).
 */
import { readFileSync } from 'node:fs'
import { installWasm, installNativeCode, type NativeCode, type StateAddon } from '#ethereum/revm/module.ts'
import { type EvmAddon, NativeInstance } from '#ethereum/revm/native-instance.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { ECRECOVER } from '#ethereum/revm/recover.ts'
import { trimZeros } from '#base/lib/bytes.ts'
import type { Allocator } from '#base/io/node/memory/allocator.ts'
import type { DescriptorDuplicator } from '#base/io/node/net/thread-channel.ts'
import type { DescriptorTable } from '#base/io/node/process/descriptors.ts'
import { loadNative, warnOfFallback } from '#base/io/node/process/native-modules.ts'
import { type CrashRecorder, hasAddonCrashed, recordCrashes } from './addon-crash.ts'

/** The path of the `crates` directory, relative to this file. */
const CRATES = '../../../crates'

/** Everything that the native addon provides. */
type Addon = NativeCode &
  EvmAddon &
  StateAddon &
  Allocator &
  CrashRecorder &
  DescriptorTable &
  DescriptorDuplicator

let loaded: Addon | undefined

/** Installs the prebuilt WebAssembly module and the available native code in this thread. */
export function installPrebuiltWasm(): void {
  installWasm(new WebAssembly.Module(readFileSync(new URL(`${CRATES}/evm/drover_evm.wasm`, import.meta.url))))
  installNativeCode((hasAddonCrashed() ? undefined : loadAddon()) ?? loadSecp256k1())
  warnOfFallback('evm')
  warnOfFallback('secp256k1')
}

/**
 * Loads Drover's native addon, which provides the EVM, all precompiles, keccak-256 and some system calls.
 *
 * @returns undefined if the addon is not available on this platform
 */
export function loadAddon(): Addon | undefined {
  const addon = loadNative<Addon>('evm')
  loaded ??= addon && {
    ...addon,
    state: addon,
    newEvm(imports) {
      recordCrashes(addon)
      return new NativeInstance(addon, imports)
    },
  }
  return loaded
}

interface Secp256k1 {
  /**
   * Returns the uncompressed public key: 0x04 ‖ x (32 bytes) ‖ y (32 bytes). @throws Error if the signature
   * is invalid
   */
  ecdsaRecover(signature: Uint8Array, parity: number, hash: Uint8Array, isCompressed: false): Uint8Array
}

/**
 * Loads the `secp256k1` package as a fallback that accelerates only `ecrecover`, and only for valid
 * signatures.
 *
 * @returns undefined if its native bindings are not available
 */
export function loadSecp256k1(): NativeCode | undefined {
  const library = loadNative<Secp256k1>('secp256k1')
  if (library === undefined) return undefined

  return {
    precompile(_spec, address, gas, input, out) {
      // Returning 0 leaves the call to the WebAssembly module.
      if (address !== ECRECOVER.address || gas < ECRECOVER.gas || input.length < ECRECOVER.inputBytes)
        return 0
      const key = recoverPublicKey(library, input)
      if (key === undefined) return 0

      // Write the gas used (4 bytes, little-endian), and then the signer's address, padded to 32 bytes.
      new DataView(out.buffer, out.byteOffset).setUint32(0, ECRECOVER.gas, true)
      out.set(keccak256(key.subarray(1)).fill(0, 0, 12), 4)
      return ECRECOVER.outputBytes
    },
  }
}

/**
 * Recovers the signer's public key, or returns undefined if the signature is invalid.
 *
 * @param input hash ‖ v ‖ r ‖ s, 32 bytes each
 */
function recoverPublicKey(library: Secp256k1, input: Uint8Array): Uint8Array | undefined {
  const [v, ...more] = trimZeros(input.subarray(32, 64))
  if ((v !== 27 && v !== 28) || more.length > 0) return undefined

  try {
    return library.ecdsaRecover(input.subarray(64, 128), v - 27, input.subarray(0, 32), false)
  } catch {
    // The WebAssembly module checks the signature again.
    return undefined
  }
}
