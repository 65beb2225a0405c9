/** Forces the EVM's superblocks on or off, which the product never does. */
import './wasm.ts'
import { CODE_CACHE_BYTES, createEvm, type Evm } from '#ethereum/revm/evm.ts'
import type { EvmEnvironment, HostState } from '#ethereum/revm/evm-values.ts'
import { type EvmInstance, type NativeCode, nativeCode, newInstance } from '#ethereum/revm/module.ts'
import { withNativeCode, withNewInstances } from './evm-builds.ts'

/** `Mode` in crates/evm/src/superblocks/mod.rs. `always` translates at first sight, also in block sessions. */
const SUPERBLOCK_MODES = ['hot', 'always', 'never'] as const
type Mode = (typeof SUPERBLOCK_MODES)[number]

export interface TestEvm extends Evm {
  /** Returns the bytes that the code cache counts. */
  cacheBytes(): number
}

/** Runs `work` with new instances of the current build, which have this mode. */
export function withSuperblocks<T>(mode: Mode, work: () => T): T {
  const code = configuring((instance) => configure(instance, mode, CODE_CACHE_BYTES))
  return withNewInstances(code, work)
}

/** Creates an EVM of the current build, whose instances have this mode and this limit on their code cache. */
export function createTestEvm(mode: Mode, cacheBytesMax = CODE_CACHE_BYTES): TestEvm {
  const evm = createEvm()
  let current: EvmInstance | undefined
  const code = configuring((instance) => {
    configure(instance, mode, cacheBytesMax)
    current = instance
  })

  return {
    ...evm,
    bind: (state: HostState, environment: EvmEnvironment, pace) =>
      withNativeCode(code, () => evm.bind(state, environment, pace)),
    cacheBytes: () => current?.exports.code_cache(cacheBytesMax) ?? 0,
  }
}

/** Wraps the current build, so that each new instance is passed to `prepare` first. */
function configuring(prepare: (instance: EvmInstance) => void): NativeCode {
  const build = nativeCode()
  return {
    precompile: () => 0,
    ...build,
    newEvm(imports) {
      const instance = build?.newEvm?.(imports) ?? newInstance(imports)
      prepare(instance)
      return instance
    },
  }
}

/** Makes the instance use these settings, whichever the EVM gives it. */
function configure(instance: EvmInstance, mode: Mode, cacheBytesMax: number): void {
  const { exports } = instance
  const code_cache = () => exports.code_cache(cacheBytesMax, SUPERBLOCK_MODES.indexOf(mode))
  Object.assign(instance, { exports: { ...exports, code_cache } })
}
