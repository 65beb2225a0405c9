/**
 * Loads the `lmdb` package with an optimised build of its native module, because the binaries that it publishes are
 * debug builds. Where that build does not load, the package uses its own, which lacks one fix (decision 74).
 */
import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'
import type * as Lmdb from 'lmdb'

/** The package looks for its module in `prebuilds/PLATFORM-ARCH` below the directory that this variable names. */
const PREBUILD = 'LMDB_PREBUILD'
const DIRECTORY = fileURLToPath(new URL('../../../crates/lmdb', import.meta.url))
const require = createRequire(import.meta.url)

/** Every thread makes the same choice, as it must: the module keeps the process's open environments. */
export const lmdb = load()

function load(): typeof Lmdb {
  if (process.env[PREBUILD] !== undefined || !canLoadOptimised()) return require('lmdb') as typeof Lmdb
  process.env[PREBUILD] = DIRECTORY
  try {
    return require('lmdb') as typeof Lmdb
  } finally {
    delete process.env[PREBUILD]
  }
}

function canLoadOptimised(): boolean {
  try {
    require(`${DIRECTORY}/prebuilds/${process.platform}-${process.arch}/node.napi.node`)
    return true
  } catch {
    // No binary for this platform, or a different C library.
    return false
  }
}
