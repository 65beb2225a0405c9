/**
 * Loads the `lmdb` package with our patched and optimised build of its native module (vendor/lmdb/README.md). Where that
 * build does not load, the package uses its own, and `openLmdb` warns of it.
 */
import { createRequire } from 'node:module'
import type * as Lmdb from 'lmdb'
import { LMDB_PREBUILD, loadNative } from '#base/io/node/process/native-modules.ts'

const require = createRequire(import.meta.url)

/** Whether our build has loaded. The package's own build has no page checksums. */
export const isPatched = loadNative('lmdb') !== undefined

/**
 * The `lmdb` package. All threads must load the same build, because the native module keeps the list of the
 * process's open environments.
 */
export const lmdb = load()

function load(): typeof Lmdb {
  if (!isPatched) return require('lmdb') as typeof Lmdb

  // Point the package's loader at our build through its environment variable, for this call only.
  process.env[LMDB_PREBUILD.variable] = LMDB_PREBUILD.directory
  try {
    return require('lmdb') as typeof Lmdb
  } finally {
    delete process.env[LMDB_PREBUILD.variable]
  }
}
