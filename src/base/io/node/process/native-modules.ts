/**
 * The native modules that Drover can run without, and what each fallback costs. A module fails to load on a platform
 * without a binary, or with another C library. A process that needs it then warns once, whichever thread is first.
 */
import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'
import { getEnvironmentData, setEnvironmentData } from 'node:worker_threads'
import type { Logger } from '#base/io/logger.ts'
import { messageOf } from '#base/lib/fault.ts'

const ROOT = fileURLToPath(new URL('../../../../../', import.meta.url))
const PLATFORM = `${process.platform}-${process.arch}`
/** The `lmdb` package looks for its module in `prebuilds/PLATFORM` below the directory that this variable names. */
export const LMDB_PREBUILD = { variable: 'LMDB_PREBUILD', directory: `${ROOT}vendor/lmdb` }

export const NATIVE_MODULES = {
  lmdb: {
    path: `${LMDB_PREBUILD.directory}/prebuilds/${PLATFORM}/node.napi.node`,
    fallback:
      'stores use the unpatched LMDB, which has no page checksums, whose cold reads block, and with which a snapshot can make a replica serve an older commit and restart',
  },
  evm: {
    path: `${ROOT}crates/native/${PLATFORM}.node`,
    fallback:
      'the EVM and Keccak run as WebAssembly, which is slower; sockets cost more CPU, and freed memory is returned later',
  },
  secp256k1: {
    // Not the package's entry point, whose JavaScript fallback is slower than the WebAssembly module.
    path: 'secp256k1/bindings',
    fallback: 'senders are recovered in WebAssembly, which is slower',
  },
}
export type NativeModule = keyof typeof NATIVE_MODULES

const SHARED_KEY = 'drover.loggedFallbacks'
/**
 * Shared flags, one bit per module, that record which fallbacks have been logged. Workers get them through
 * the environment data, which a worker inherits from the thread that starts it.
 */
const logged = (getEnvironmentData(SHARED_KEY) ?? new Int32Array(new SharedArrayBuffer(4))) as Int32Array
setEnvironmentData(SHARED_KEY, logged)

const failures = new Map<NativeModule, string>()
let threadLog: Logger | undefined

/** Loads a module. Returns undefined if it is not available, and records why. */
export function loadNative<T>(name: NativeModule): T | undefined {
  if (name === 'lmdb' && process.env[LMDB_PREBUILD.variable]) {
    failures.set(name, `${LMDB_PREBUILD.variable} selects another build`)
    return undefined
  }

  try {
    return createRequire(import.meta.url)(NATIVE_MODULES[name].path) as T
  } catch (error) {
    failures.set(name, messageOf(error).replace(/\n.*/s, ''))
    return undefined
  }
}

/** Returns the modules that this thread has failed to load, each with its reason. */
export function nativeFailures(): ReadonlyMap<NativeModule, string> {
  return failures
}

/** Sets the logger to which this thread reports fallbacks. */
export function logFallbacksTo(log: Logger): void {
  threadLog = log
}

/** Warns that the fallback of a module is in use, unless the module has loaded or this process has warned already. */
export function warnOfFallback(name: NativeModule): void {
  const reason = failures.get(name)
  if (reason === undefined || threadLog === undefined) return

  const bit = 1 << Object.keys(NATIVE_MODULES).indexOf(name)
  const wasLogged = (Atomics.or(logged, 0, bit) & bit) !== 0
  if (wasLogged) return

  threadLog.warn('native module is not available', {
    module: name,
    reason,
    effect: NATIVE_MODULES[name].fallback,
  })
}
