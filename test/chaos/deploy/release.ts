/** Builds the release artifacts from the working tree, and inspects them as someone who downloads them would. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { ownRelease } from '#service/runtime/release.ts'
import { BINARIES } from '#tools/release/binaries.ts'
import { ROOT } from '#tools/release/bundle.ts'

interface Sbom {
  readonly components: readonly { readonly name: string; readonly purl: string }[]
}
interface Provenance {
  readonly binaries: readonly { readonly file: string; readonly moduleSha256: string }[]
}

/** Builds the release in `dir`, and returns the path of its package. */
export function buildRelease(dir: string): string {
  execFileSync(process.execPath, [join(ROOT, 'tools', 'release.ts'), '--unreleased', '--out', dir], {
    stdio: 'pipe',
  })
  return join(dir, `drover-${ownRelease()}.tgz`)
}

export function inspectRelease(dir: string): void {
  const run = (command: string, ...words: readonly string[]): unknown =>
    execFileSync(command, words, { cwd: dir, stdio: 'pipe' })
  const name = `drover-${ownRelease()}`
  const read = (...path: readonly string[]): Buffer => readFileSync(join(dir, ...path))
  run('sha256sum', '--check', '--strict', 'SHA256SUMS')
  run('tar', 'xzf', `${name}.tgz`)

  const { binaries } = JSON.parse(String(read(`${name}.provenance.json`))) as Provenance
  assert.equal(binaries.length, BINARIES.length)
  for (const { file, moduleSha256 } of binaries)
    assert.equal(createHash('sha256').update(read('package', file)).digest('hex'), moduleSha256, file)

  const { components } = JSON.parse(String(read(`${name}.cdx.json`))) as Sbom
  const names = components.map((component) => component.name)
  for (const shipped of ['lmdb', 'revm-interpreter']) assert.ok(names.includes(shipped), `no ${shipped}`)
  assert.ok(!names.includes('esbuild'), 'the SBOM lists a development dependency')
  const licences = String(read('package', 'dist', 'third-party-licences.txt'))
  for (const crate of components.filter(({ purl }) => purl.startsWith('pkg:cargo/')))
    assert.ok(licences.includes(`\n${crate.name} `), `no licence of ${crate.name}`)
}
