import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { bundle, ROOT } from './bundle.ts'

test('bundle rebuilds only after an input has changed, and keeps variables assignable', async (t) => {
  const root = mkdtempSync(join(tmpdir(), 'drover-bundle-'))
  t.after(() => rmSync(root, { recursive: true }))
  mkdirSync(join(root, 'src', 'cli'), { recursive: true })
  const write = (name: string, text: string): void => writeFileSync(join(root, 'src', 'cli', name), text)
  const run = async (): Promise<string> =>
    execFileSync(process.execPath, [await bundle(root)], { encoding: 'utf8' })
  writeFileSync(join(root, 'package.json'), '{ "type": "module", "dependencies": {} }')
  write('step.ts', 'export const STEP = 1')
  write(
    'main.ts',
    "import { STEP } from './step.ts'\nlet sum = 10\nsum += STEP\nconsole.log(sum, import.meta.url)",
  )

  assert.match(await run(), /11.* file:.*\/src\/cli\/main\.ts/)
  const main = await bundle(root)
  assert.match(readFileSync(main, 'utf8'), /^const STEP = 1/m)

  const built = statSync(main, { bigint: true })
  write('step.test.ts', '')
  assert.partialDeepStrictEqual(statSync(await bundle(root), { bigint: true }), {
    ino: built.ino,
    mtimeNs: built.mtimeNs,
  })

  write('step.ts', 'export const STEP = 2')
  assert.match(await run(), /12.* file:/)
})

test('a bundle reports the commit that it was built from, even after the clone has moved on', async (t) => {
  const root = mkdtempSync(join(tmpdir(), 'drover-bundle-'))
  t.after(() => rmSync(root, { recursive: true }))
  for (const name of ['.git', 'src/cli']) mkdirSync(join(root, name), { recursive: true })
  for (const file of ['src/service/runtime/release.ts', 'src/base/io/node/memory/cgroup.ts'])
    cpSync(join(ROOT, file), join(root, file))
  const manifest = {
    version: '1.2.3',
    type: 'module',
    dependencies: {},
    imports: { '#base/io/*': './src/base/io/*' },
  }
  writeFileSync(join(root, 'package.json'), JSON.stringify(manifest))
  writeFileSync(
    join(root, 'src/cli/main.ts'),
    "import { ownBuild } from '../service/runtime/release.ts'\nconsole.log(ownBuild())",
  )
  const run = (main: string): string => execFileSync(process.execPath, [main], { encoding: 'utf8' }).trim()

  const main = await bundle(root)
  assert.equal(run(main), '1.2.3')
  writeFileSync(join(root, '.git/HEAD'), 'a'.repeat(40))
  assert.equal(run(main), '1.2.3')
  assert.equal(run(await bundle(root)), '1.2.3+aaaaaaaaa')
  writeFileSync(join(root, '.git/HEAD'), 'b'.repeat(40))
  assert.equal(run(main), '1.2.3+aaaaaaaaa')
  assert.equal(run(join(root, 'src/cli/main.ts')), '1.2.3+bbbbbbbbb')
})
