import assert from 'node:assert/strict'
import test from 'node:test'
import { renderHelp } from './help.ts'

const help = renderHelp({
  name: 'graze',
  summary: 'moves the herd',
  text: `
${'The herd moves to the next field. '.repeat(5).trim()}
  drover graze --field north --a-long-example ${'x'.repeat(100)}`,
  options: {
    field: { flag: 'field', type: 'text', default: 'south', help: 'where to go '.repeat(12).trim() },
    gates: { flag: 'gates', type: 'list', default: '', help: 'gates to open' },
    method: { flag: 'method', type: 'choice', choices: ['on-foot', 'on-horseback'], help: 'how to move' },
  },
})

test('long texts of the help are wrapped, and examples stay on one line', () => {
  const wide = help.split('\n').filter((line) => line.length > 100)
  assert.deepEqual(wide, [`  drover graze --field north --a-long-example ${'x'.repeat(100)}`])
  assert.match(help, /^ {2}--field TEXT {16}where to go .*\n {30}\S/m)
})

test('an option that is wider than its column has its text on the next line', () => {
  assert.match(help, /^ {2}--method on-foot\|on-horseback\n {30}how to move$/m)
})

test('an empty default is not shown', () => {
  assert.match(help, /gates to open$/m)
  assert.match(help, /\(default south\)$/m)
})
