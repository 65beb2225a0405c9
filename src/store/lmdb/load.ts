/**
 * Loads the `lmdb` package with our patched and optimised build of its native module (vendor/lmdb/README.md). Where that
 * build does not load, the package uses its own, and `openLmdb` warns of it.
 */
import { createRequire } from 'node:module'
import type * as Lmdb from 'lmdb'
import { LMDB_PREBUILD, loadNative } from '#base/io/node/process/native-modules.ts'

const require = createRequire(import.meta.url)

/** Whether our build has loaded. Only it has page checksums. */
export const isPatched = loadNative('lmdb') !== undefined

/** Every thread makes the same choice, as it must: the module keeps the process's open environments. */
export const lmdb = load()

function load(): typeof Lmdb {
  if (!isPatched) return require('lmdb') as typeof Lmdb
  process.env[LMDB_PREBUILD.variable] = LMDB_PREBUILD.directory
  try {
    return require('lmdb') as typeof Lmdb
  } finally {
    delete process.env[LMDB_PREBUILD.variable]
  }
}
