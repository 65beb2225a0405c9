import assert from 'node:assert/strict'
import { test } from 'node:test'
import { unsupportedSymbolVersions } from './crate-hashes.ts'

/** An ELF string table separates its names with zero bytes. */
const tableOf = (...names: readonly string[]): string => `\0${names.join('\0')}\0`

test('unsupportedSymbolVersions accepts the versions of RHEL 9, and older ones', () => {
  const table = tableOf(
    'GLIBC_2.34',
    'GLIBC_2.4',
    'GLIBCXX_3.4.29',
    'GLIBCXX_3.4.9',
    'CXXABI_1.3.13',
    'GCC_3.0',
  )
  assert.deepEqual(unsupportedSymbolVersions(table), [])
})

test('unsupportedSymbolVersions lists a newer version of each library', () => {
  const newer = ['GLIBC_2.35', 'GLIBC_2.100', 'GLIBCXX_3.4.30', 'CXXABI_1.3.15', 'GCC_12.0.0']
  assert.deepEqual(unsupportedSymbolVersions(tableOf('GLIBC_2.17', ...newer)), newer)
})
