import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import test from 'node:test'
import { isPermissive, spdxOf } from './licences.ts'

test('isPermissive requires one permissive licence of an OR, and all licences of an AND', () => {
  for (const good of ['MIT', 'GPL-3.0-only OR MIT', 'MIT/Apache-2.0', '(MIT OR GPL-2.0-only) AND Zlib'])
    assert.ok(isPermissive(spdxOf(good)), good)
  for (const bad of [undefined, 'LGPL-3.0-only', 'MIT AND GPL-3.0-only', '(MIT OR Zlib) AND GPL-2.0-only'])
    assert.ok(!isPermissive(spdxOf(bad)), String(bad))
})

test('every package that users install has a permissive licence', () => {
  const { packages } = JSON.parse(
    readFileSync(new URL('../../package-lock.json', import.meta.url), 'utf8'),
  ) as {
    packages: Record<string, { dev?: true; license?: string; version?: string }>
  }
  const installed = Object.entries(packages).filter(([, { dev, version }]) => !dev && version !== undefined)
  assert.ok(installed.some(([path]) => path === 'node_modules/lmdb'))
  assert.deepEqual(
    installed.filter(([, { license }]) => !isPermissive(spdxOf(license))).map(([path]) => path),
    [],
  )
})
