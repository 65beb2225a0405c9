import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { bundle } from './bundle.ts'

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
