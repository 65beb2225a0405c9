/**
 * Loads the committed WebAssembly core into this thread, and the best native code that this platform has:
 * Drover's addon, else the package `secp256k1`, else none. Only the speed differs (decision 18).
 */
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { installWasm, installNativeCode, type NativeCode } from '#wasm/module.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { ECRECOVER } from '#wasm/recover.ts'
import { trimZeros } from '#lib/bytes.ts'
import type { Allocator } from '#io/node/memory/allocator.ts'
import type { BatchSender } from '#io/node/net/direct/short-writes.ts'
import type { DescriptorTable } from '#io/node/process/descriptors.ts'

const CRATES = '../../../crates'

export function installCommittedWasm(): void {
  installWasm(new WebAssembly.Module(readFileSync(new URL(`${CRATES}/evm/drover_evm.wasm`, import.meta.url))))
  installNativeCode(loadAddon() ?? loadSecp256k1())
}

/** All precompiles, keccak-256, and some calls of the system. */
export function loadAddon(): (NativeCode & Allocator & DescriptorTable & BatchSender) | undefined {
  return optional(`${CRATES}/native/${process.platform}-${process.arch}.node`)
}

interface Secp256k1 {
  /** 0x04 ‖ x 32 ‖ y 32. @throws Error where the signature is invalid */
  ecdsaRecover(signature: Uint8Array, parity: number, hash: Uint8Array, isCompressed: false): Uint8Array
}

/** Only `ecrecover`, for valid signatures. */
export function loadSecp256k1(): NativeCode | undefined {
  // Not the package's main file, which falls back to JavaScript that is slower than the core.
  const library = optional<Secp256k1>('secp256k1/bindings')
  if (library === undefined) return undefined
  return {
    precompile(_spec, address, gas, input, out) {
      if (address !== ECRECOVER.address || gas < ECRECOVER.gas || input.length < ECRECOVER.inputBytes)
        return 0
      const key = signersKey(library, input)
      if (key === undefined) return 0
      new DataView(out.buffer, out.byteOffset).setUint32(0, ECRECOVER.gas, true)
      out.set(keccak256(key.subarray(1)).fill(0, 0, 12), 4)
      return ECRECOVER.outputBytes
    },
  }
}

/** @param input hash 32 ‖ v 32 ‖ r 32 ‖ s 32 */
function signersKey(library: Secp256k1, input: Uint8Array): Uint8Array | undefined {
  const [v, ...more] = trimZeros(input.subarray(32, 64))
  if ((v !== 27 && v !== 28) || more.length > 0) return undefined
  try {
    return library.ecdsaRecover(input.subarray(64, 128), v - 27, input.subarray(0, 32), false)
  } catch {
    // The core judges the signature again.
    return undefined
  }
}

function optional<T>(name: string): T | undefined {
  try {
    return createRequire(import.meta.url)(name) as T
  } catch {
    // No file for this platform, another C library, or `node --no-addons`. The core does the work then.
    return undefined
  }
}
