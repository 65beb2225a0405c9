/** Runs tests on both builds of the EVM: the WebAssembly module, and the native one in the addon. */
import test from 'node:test'
import './wasm.ts'
import { loadAddon } from '#service/runtime/wasm.ts'
import { dropInstances } from '#ethereum/revm/evm.ts'
import { installNativeCode, type NativeCode, nativeCode } from '#ethereum/revm/module.ts'

export const addon = loadAddon()
export const NEEDS_ADDON = { skip: addon === undefined && 'this platform has no native addon' }

/** Runs `work` with this native code, or with none. An EVM that has an instance keeps its build. */
export function withNativeCode<T>(code: NativeCode | undefined, work: () => T): T {
  const before = nativeCode()
  installNativeCode(code)
  try {
    return work()
  } finally {
    installNativeCode(before)
  }
}

/** Like {@link withNativeCode}, but EVMs get new instances for `work`, and again afterwards. */
export function withNewInstances<T>(code: NativeCode | undefined, work: () => T): T {
  dropInstances()
  try {
    return withNativeCode(code, work)
  } finally {
    dropInstances()
  }
}

export function testBothBuilds(name: string, body: () => void): void {
  test(`${name} (WebAssembly)`, () => withNewInstances(undefined, body))
  test(`${name} (native)`, NEEDS_ADDON, () => withNewInstances(addon, body))
}
