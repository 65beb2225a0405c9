/** Renders the help of a command from its option table. */
import type { LimitTable } from '#lib/limit.ts'
import type { OptionSpec, OptionTable } from '#lib/options.ts'
import { environmentName } from './parse.ts'

export interface CommandHelp {
  readonly name: string
  /** One line. */
  readonly summary: string
  /** A few more lines: a description and an example to paste. */
  readonly text: string
  readonly options: OptionTable
  /** Fixed limits, which are not options. */
  readonly limits?: LimitTable
}

const LINE_WIDTH = 100
/** Where the texts of the options begin. */
const TEXT_COLUMN = 30

const VALUE_NAMES: Record<OptionSpec['type'], string> = {
  text: 'TEXT',
  integer: 'N',
  ratio: 'RATIO',
  duration: 'DURATION',
  bytes: 'SIZE',
  horizon: 'BLOCKS|TIME|SIZE|all',
  choice: 'CHOICE',
  list: 'A,B,…',
  switch: '',
}

export function renderHelp(command: CommandHelp): string {
  const rows = Object.values(command.options).map((spec) => [
    `--${spec.flag} ${valueName(spec)}`.trimEnd(),
    spec.help + defaultText(spec),
  ])
  rows.push(['--config FILE', 'options from a JSON file: flag names and values (environment: DROVER_CONFIG)'])
  rows.push(['--help', 'this text'])
  const lines = rows.flatMap(([left = '', right = '']) => entryLines(left, right))
  const example = Object.values(command.options)[0]
  const variables =
    example === undefined
      ? ''
      : `\nEvery option is also an environment variable: --${example.flag} is ${environmentName(example.flag)}.\n`
  return `drover ${command.name}: ${command.summary}\n\n${proseLines(command.text).join('\n')}\n\nOptions\n${lines.join('\n')}\n${variables}`
}

/** A name and its wrapped text. A name that is wider than its column has a line of its own. */
export function entryLines(left: string, right: string): string[] {
  const [first = '', ...more] = wrap(right, LINE_WIDTH - TEXT_COLUMN)
  const indent = ' '.repeat(TEXT_COLUMN)
  const named = `  ${left}`
  const start = named.length + 2 > TEXT_COLUMN ? [named, indent + first] : [named.padEnd(TEXT_COLUMN) + first]
  return [...start, ...more.map((line) => indent + line)]
}

/** Wraps the description. Lines that begin with a space are examples to paste, and stay as they are. */
function proseLines(text: string): string[] {
  const lines = text.trim().split('\n')
  return lines.flatMap((line) => (line.startsWith(' ') ? [line] : wrap(line, LINE_WIDTH)))
}

function wrap(text: string, width: number): string[] {
  const lines: string[] = []
  let line = ''
  for (const word of text.split(' ')) {
    if (line !== '' && line.length + 1 + word.length > width) {
      lines.push(line)
      line = word
    } else line = line === '' ? word : `${line} ${word}`
  }
  return [...lines, line]
}

export function valueName(spec: OptionSpec): string {
  return spec.value ?? spec.choices?.join('|') ?? VALUE_NAMES[spec.type]
}

function defaultText(spec: OptionSpec): string {
  if (spec.required) return ' (needed)'
  return !spec.default || spec.type === 'switch' ? '' : ` (default ${spec.default})`
}
