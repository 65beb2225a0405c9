/** Checks that Drover's native Node.js addons, such as its build of LMDB, load on this machine. */
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { silent } from '#base/io/logger.ts'
import {
  loadNative,
  logFallbacksTo,
  NATIVE_MODULES,
  nativeFailures,
} from '#base/io/node/process/native-modules.ts'
import type { Finding } from '#master/profile/findings.ts'

/** Loads the modules as a replica would, and returns a finding in place of each warning that it would log. */
export function checkNativeModules(): Finding[] {
  logFallbacksTo(silent)

  // Despite its name, this also loads the native addon for the EVM.
  installPrebuiltWasm()
  loadNative('lmdb')

  return [...nativeFailures()].map(([name, reason]) => ({
    topic: `native ${name}`,
    status: 'limited',
    text: `${NATIVE_MODULES[name].fallback}. Cause: ${reason}`,
    remedy: 'see docs/introduction/supported.md#platforms',
  }))
}
