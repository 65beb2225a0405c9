/** Collects the examples in the commands' help and in the users' docs, and the output that those pages quote. */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { findCommand, loadCommands } from '#cli/command.ts'
import { registry } from '#cli/commands.ts'
import type { OptionTable } from '#base/lib/options.ts'
import { environmentName } from '#service/options/parse.ts'

export const ROOT = join(import.meta.dirname, '..', '..', '..')

/** The command reference repeats the help. The other pages that are left out are for contributors. */
const PAGES = globSync(['README.md', 'SECURITY.md', 'docs/**/*.md'], {
  cwd: ROOT,
  exclude: ['docs/reference/cli.md', 'docs/internals/**', 'docs/decisions/**'],
}).map((path) => ({ path, text: readFileSync(join(ROOT, path), 'utf8') }))

const BLOCK = /^ *```(\w*)\n(.*?)^ *```$/gms
/** The words with which a page introduces the name of a line or a column, and any other output. */
const LABEL = /\b(?:(?:its|the) (?:line|column)|lists [\w ]+ under) `([^`]+)`/gi
const TEXT = /\b(?:says?|logs|(?:begins?|ends) with|(?:shows|lists) (?:it|them) as|reports?) `([^`]+)`/g
/** These pages quote JSON-RPC responses and names, with the same words. */
const QUOTES_NO_OUTPUT = /reference\/(differences-from-geth|extensions|retry-reasons|cluster-file)\.md/

export interface Example {
  /** A page's path, or `help`. */
  readonly source: string
  /** One line of shell, without its comment. */
  readonly command: string
}

export interface Quotation {
  readonly source: string
  readonly text: string
  /** Whether it names a line or a column, and so must be all of that label. */
  readonly isLabel: boolean
}

const commands = await loadCommands(registry)

export const EXAMPLES: readonly Example[] = [
  ...commands.flatMap(({ examples }) =>
    examples.flatMap(linesOf).map((command) => ({ source: 'help', command })),
  ),
  ...PAGES.flatMap(({ path, text }) => examplesIn(text).map((command) => ({ source: path, command }))),
]

export const QUOTATIONS: readonly Quotation[] = PAGES.filter(
  ({ path }) => !QUOTES_NO_OUTPUT.test(path),
).flatMap(({ path: source, text: page }) =>
  [LABEL, TEXT].flatMap((pattern) =>
    [...proseOf(page).matchAll(pattern)].map(([, text = '']) => ({
      source,
      text,
      isLabel: pattern === LABEL,
    })),
  ),
)

/** Returns the examples in the help of these commands, once without each of their options. */
export function withoutOneOption(names: RegExp): string[] {
  const examples = commands
    .filter(({ name }) => names.test(name))
    .flatMap((one) => one.examples.flatMap(linesOf))
  const shortened = examples.flatMap((line) =>
    [...line.matchAll(/ --\w\S*( [^-\s]\S*)?/g)].map(([option]) => line.replace(option, '')),
  )
  return [...new Set(shortened)].filter((line) => !examples.includes(line))
}

/** Returns the environment variables that the first drover command in a line of shell reads. */
export function variablesOf(line: string): string[] {
  const words = /\bdrover (.*)/.exec(line)?.[1]?.split(/[ ;)]/) ?? []
  return Object.values(optionsOf(findCommand(words, registry)?.entry.name)).map(({ flag }) =>
    environmentName(flag),
  )
}

function optionsOf(name: string | undefined): OptionTable {
  return commands.find((command) => command.name === name)?.options ?? {}
}

/** Returns the lines of a page's shell blocks, and the command lines in its prose. */
export function examplesIn(page: string): string[] {
  const inBlocks = [...page.matchAll(BLOCK)].flatMap(([, language = '', code = '']) =>
    /^(sh|bash|shell|console)$/.test(language) ? linesOf(code) : [],
  )
  const inProse = [...proseOf(page).matchAll(/`(drover [^`]+)`/g)].map(([, line = '']) => line)
  return [...inBlocks, ...inProse.filter((line) => !isName(line))]
}

/** Checks whether prose only names a command, as in `drover check`, or one of its options, as in `drover compare --file`. */
function isName(line: string): boolean {
  const found = findCommand(line.split(' ').slice(1), registry)
  if (found === undefined) return false

  const needsValue = Object.values(optionsOf(found.entry.name)).some(
    ({ flag, type }) => found.args.join(' ') === `--${flag}` && type !== 'switch',
  )
  return found.args.length === 0 || needsValue
}

function linesOf(code: string): string[] {
  const lines = code.replaceAll(/ *\\\n */g, ' ').split('\n')
  return lines.map((line) => line.replace(/(^|\s)#.*/, '').trim()).filter(Boolean)
}

function proseOf(page: string): string {
  return page.replaceAll(BLOCK, '').replaceAll(/\s+/g, ' ')
}
