import assert from 'node:assert/strict'
import test from 'node:test'
import { type CommandHelp, renderHelp } from './help.ts'

const command: CommandHelp = {
  name: 'graze',
  description: 'Moves the herd to the next field. '.repeat(5).trim(),
  examples: ['drover graze --field north'],
  options: {
    log: { flag: 'log', type: 'switch', group: 'Logging', help: 'Log each step' },
    field: {
      flag: 'field',
      type: 'text',
      default: 'south',
      group: 'Storage',
      help: 'Field to use'.repeat(6),
    },
    gates: { flag: 'gates', type: 'list', default: '', group: 'Cluster', help: 'Gates to open' },
    method: { flag: 'method', type: 'choice', choices: ['on-foot', 'on-horseback'], help: 'How to move' },
  },
}
const render = (overrides: Partial<CommandHelp> = {}, { all = false } = {}): string =>
  renderHelp({ ...command, ...overrides }, { summary: 'Move the herd', all })
const headings = (help: string) => help.match(/^[\w ]+:$/gm)

test('renderHelp puts examples first, then the groups in their fixed order', () => {
  assert.deepEqual(headings(render({}, { all: true })), [
    'Examples:',
    'Options:',
    'Cluster:',
    'Storage:',
    'Logging:',
  ])
})

test('renderHelp leaves shared groups, or everything but featured flags, to --help-all', () => {
  assert.deepEqual(headings(render()), ['Examples:', 'Options:', 'Cluster:', 'Storage:'])
  const featured = render({ featured: ['log'] })
  assert.deepEqual(featured.match(/^ {2}--\S+/gm), ['  --config', '  --log'])
  assert.match(featured, /^--help-all shows 3 more options/m)
})

test('renderHelp wraps descriptions, and gives a long flag its own line', () => {
  assert.match(render(), /^ {2}--field <text> {14}Field to use.*\n {30}\S/m)
  assert.match(render(), /^ {2}--method <on-foot\|on-horseback>\n {30}How to move$/m)
})

test('renderHelp shows a default unless it is empty', () => {
  assert.match(render(), /Gates to open$/m)
  assert.match(render(), /\(default:\s+south\)$/m)
})
