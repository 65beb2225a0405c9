import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { closeSync, existsSync, openSync } from 'node:fs'
import test from 'node:test'
import { createLogger, type LogFormat } from './logger.ts'

function lineOf(format: LogFormat, message: string, value: string): string {
  let line = ''
  createLogger({ level: 'info', format, write: (text) => (line = text) }).error(message, { value })
  return line
}

const AWKWARD = ['', 'a b', 'a"b', 'say "x" \\ y', 'a=b', 'two\nlines', 'tab\t', '\u001b[31m', '\u009b31m']

test('both log formats keep a record on one line, from which each value can be read back', () => {
  for (const value of AWKWARD) {
    assert.equal(JSON.parse(lineOf('json', 'message', value)).value, value)
    const [, quoted = ''] =
      /^\S+ error message {2}value=(".*")\n$/.exec(lineOf('text', 'message', value)) ?? []
    assert.equal(JSON.parse(quoted), value)
    assert.match(lineOf('text', value, value), /^\P{Cc}*\n$/u)
  }
})

test('the text format leaves simple values unquoted', () => {
  assert.match(lineOf('text', 'message', '127.0.0.1:8545'), / value=127\.0\.0\.1:8545\n$/)
})

test('a process survives a log that it cannot write', { skip: !existsSync('/dev/full') }, () => {
  const script = `import { createLogger } from '${import.meta.resolve('./logger.ts')}'
    createLogger({ level: 'info', format: 'json' }).error('the disk is full')`
  for (const [code, flags] of Object.entries({ ENOSPC: 'w', EBADF: 'r' })) {
    const log = openSync('/dev/full', flags)
    const { status } = spawnSync(process.execPath, ['-e', script], { stdio: ['ignore', 'ignore', log] })
    closeSync(log)
    assert.equal(status, 0, code)
  }
})
