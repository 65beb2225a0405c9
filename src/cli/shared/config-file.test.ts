import assert from 'node:assert/strict'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { readConfigFile } from './config-file.ts'

test('readConfigFile reports the position of a syntax error if known, without quoting the file', () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-config-'))
  const path = join(dir.path, 'config.json')
  for (const [text, position] of [
    ['{"secret": hunter2}', ''],
    ['{\n"secret": "hunter2",}', ' (line 2 column 21)'],
  ] as const) {
    writeFileSync(path, text)
    const message = `cannot read config file ${path} as JSON${position}`
    assert.throws(() => readConfigFile(path), { message })
  }
})
