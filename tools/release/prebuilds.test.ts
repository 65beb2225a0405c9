import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import test from 'node:test'
import { bundledPrebuilds } from './prebuilds.ts'

interface LockEntry {
  readonly dev?: true
  readonly inBundle?: true
  readonly hasInstallScript?: true
  readonly deprecated?: string
  readonly engines?: { readonly node?: string }
}

const { packages } = JSON.parse(
  readFileSync(new URL('../../package-lock.json', import.meta.url), 'utf8'),
) as {
  packages: Record<string, LockEntry>
}

/** Checks the forms of range that the lockfile uses: `*`, `>=18.0.0`, `^20.1 || >=22`, `20 || >=22`. */
function acceptsNode20(range = '*'): boolean {
  return range.split('||').some((alternative) => {
    const [, operator, major] = /(>=?)?\s*v?(\d+)/.exec(alternative) ?? []
    return major === undefined || (operator === undefined ? major === '20' : Number(major) <= 20)
  })
}

test('every dependency that npm would warn about on Node 20 is in bundleDependencies', () => {
  const noisy = Object.entries(packages)
    .filter(([path, { dev, inBundle }]) => path !== '' && !dev && !inBundle)
    .filter(([, entry]) => entry.hasInstallScript || entry.deprecated || !acceptsNode20(entry.engines?.node))
  assert.deepEqual(
    noisy.map(([path]) => path),
    [],
  )
})

test('bundledPrebuilds lists LMDB and CRC-32C for every supported platform', () => {
  const names = bundledPrebuilds().map(({ name }) => name)
  for (const platform of ['linux-x64', 'linux-arm64', 'darwin-x64', 'darwin-arm64'])
    for (const prefix of ['@lmdb/lmdb', '@node-rs/crc32'])
      assert.ok(
        names.some((name) => name.startsWith(`${prefix}-${platform}`)),
        `${prefix}-${platform}`,
      )
})
