import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import test from 'node:test'
import { findAnvil } from './anvil-binary.ts'

const { packages } = JSON.parse(
  readFileSync(new URL('../../../package-lock.json', import.meta.url), 'utf8'),
) as {
  packages: Record<string, { version: string; os?: string | string[]; cpu?: string | string[]; bin?: object }>
}

const PLATFORMS = [
  ['darwin', 'arm64'],
  ['darwin', 'x64'],
  ['linux', 'arm64'],
  ['linux', 'x64'],
  ['win32', 'x64'],
] as const

for (const [platform, arch] of PLATFORMS)
  test(`a checkout on ${platform}-${arch} installs Node 26 and the anvil package that findAnvil looks for`, () => {
    const providerOf = (command: string) =>
      Object.entries(packages).find(
        ([, { os, cpu, bin = {} }]) => String(os) === platform && String(cpu) === arch && command in bin,
      ) ?? assert.fail(`no package provides ${command}`)
    assert.match(providerOf('node')[1].version, /^26\./)
    const [path, { version }] = providerOf('anvil')
    const find = () => findAnvil({ platform, arch, env: { HOME: '/nowhere' }, cwd: () => '/nowhere' })
    if (platform === process.platform && arch === process.arch) assert.ok(find().includes(path))
    else
      assert.throws(find, {
        message: new RegExp(
          `npm install --prefix /nowhere/.cache/drover/anvil ${path.replace('node_modules/', '')}@${version}`,
        ),
      })
  })

test('findAnvil falls back to the PATH, and suggests no package where none exists', (t) => {
  const PATH = mkdtempSync(join(tmpdir(), 'drover-anvil-'))
  t.after(() => rmSync(PATH, { recursive: true }))
  const find = () => findAnvil({ platform: 'freebsd', arch: 'x64', env: { PATH }, cwd: () => PATH })
  assert.throws(find, { code: 'dev/no-anvil', message: /^anvil is not installed: install Foundry/ })
  writeFileSync(join(PATH, 'anvil'), '')
  assert.equal(find(), join(PATH, 'anvil'))
})

test('findAnvil finds the package in the working directory, and prefers the one that it suggests', (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-anvil-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const find = () => findAnvil({ platform: 'win32', arch: 'x64', env: { HOME: dir }, cwd: () => dir })

  for (const prefix of [dir, join(dir, '.cache/drover/anvil')]) {
    const file = join(prefix, 'node_modules/@foundry-rs/anvil-win32-amd64/bin/anvil.exe')
    mkdirSync(dirname(file), { recursive: true })
    writeFileSync(file, '')
    assert.equal(find(), file)
  }
})
