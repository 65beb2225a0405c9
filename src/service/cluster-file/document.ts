/**
 * Reads the YAML of a cluster file into sections of options, and checks each key and value on its own.
 *
 * Every scalar is read as text and parsed like the value of a flag, so YAML's own types are never used. A
 * message never quotes a value, because it may be a secret.
 */
import { dirname, resolve } from 'node:path'
import { type Document, isAlias, isMap, isScalar, isSeq, LineCounter, type Node, parseDocument } from 'yaml'
import { nearest } from '#base/lib/nearest.ts'
import { isSocketPath } from '#service/options/address.ts'
import { type Environment, type FileOption, type FileOptions, parseValue } from '#service/options/parse.ts'
import { Fault } from '#base/lib/fault.ts'
import type { OptionSpec } from '#base/lib/options.ts'
import { findLookalike } from '#base/lib/saved-text.ts'
import {
  keyOf,
  type Keys,
  MACHINE_KEYS,
  ROLE_SECTIONS,
  SECTIONS,
  type SectionName,
  TOP_KEYS,
  withKeys,
} from './layout.ts'

/** One mapping of the file: its own options by flag, and the mappings below it by key. */
export interface Section {
  /** `FILE:LINE` of the mapping's key. */
  readonly source: string
  readonly options: FileOptions
  readonly sections: Readonly<Record<string, Section>>
}

/** Records a mistake at `FILE:LINE`. */
export type Report = (source: string, message: string) => void

/** What a mapping of the file may contain: options, and further mappings. */
interface Shape {
  readonly keys: Keys
  readonly sections: Readonly<Record<string, Shape>>
  /** The shape of every entry, in a mapping whose keys are the names of machines. */
  readonly each?: Shape
}

const shapesOf = (sections: Readonly<Record<string, Keys>>): Record<string, Shape> =>
  Object.fromEntries(Object.entries(sections).map(([name, keys]) => [name, { keys, sections: {} }]))

const FILE_SHAPE: Shape = {
  keys: TOP_KEYS,
  sections: {
    ...shapesOf(SECTIONS),
    machines: { keys: {}, sections: {}, each: { keys: MACHINE_KEYS, sections: shapesOf(ROLE_SECTIONS) } },
  },
}

/**
 * A valid name of a machine. With at most 36 characters, a gateway's default id, `NAME-gateway`, has at most
 * 36 + 8 = 44. That fits into the 45 characters to which a gateway shortens its id within its gateway group.
 */
const MACHINE_NAME = /^[A-Za-z0-9][\w.-]{0,35}$/
/** Matches `$$`, `${NAME}` and `${NAME:-default}`, and a `${` that begins neither. */
const VARIABLE = /\$\$|\$\{(?:([A-Za-z_]\w*)(?::-([^}]*))?\})?/g

const COMMENT = /(^|[ \t])#.*/s

/**
 * Advice for each error code of the YAML parser. The parser's own messages are not shown, because they may
 * quote a secret.
 */
const SYNTAX_ERRORS: Readonly<Record<string, string>> = {
  DUPLICATE_KEY: 'this key appears twice',
  TAB_AS_INDENT: 'indent with spaces, not with tabs',
  BAD_INDENT: 'check the indentation, and that every bracket is closed',
  MULTIPLE_DOCS: 'the file must hold one document',
  MISSING_CHAR: 'a quote, bracket, comma or colon is missing',
  BLOCK_AS_IMPLICIT_KEY: 'check the indentation, and put a value that contains ": " in quotes',
}

/** Parses the file, and reports every mistake. Returns undefined if it is not valid YAML. */
export function readDocument(
  text: string,
  { path, environment }: { readonly path: string; readonly environment: Environment },
  report: Report,
): Section | undefined {
  const lines = new LineCounter()
  const document = parseDocument(text, { schema: 'failsafe', lineCounter: lines, prettyErrors: false })
  const sourceAt = (offset: number): string => `${path}:${Math.max(1, lines.linePos(offset).line)}`

  const [error] = document.errors
  if (error === undefined) {
    const reader = new Reader({ document, sourceAt, directory: dirname(path), environment, report })
    return reader.section(document.contents, FILE_SHAPE, { name: '', source: sourceAt(0) })
  }

  // Look for a character that only seems to be YAML's, because the parser then often blames another line.
  for (const [i, line] of text.split('\n').entries()) {
    const lookalike = findLookalike(line.replace(COMMENT, ''))
    if (lookalike === undefined) continue
    report(`${path}:${i + 1}`, `invalid YAML: this line has ${lookalike}`)
    return undefined
  }

  // Report only the first syntax error, because the later ones are mostly its consequences.
  const line = text.split('\n')[lines.linePos(error.pos[0]).line - 1] ?? ''
  const hasVariable = /(^|[\s[,])\$\{/.test(line)
  const advice = hasVariable ? 'inside brackets, put ${VARIABLE} in quotes' : SYNTAX_ERRORS[error.code]
  report(sourceAt(error.pos[0]), `invalid YAML${advice === undefined ? '' : `: ${advice}`}`)
  return undefined
}

/** The position of a key in the file. */
interface KeyLocation {
  /** The path of keys, such as `machines.node1.replica`. Empty at the top level. */
  readonly name: string
  readonly source: string
}

interface ReaderDeps {
  readonly document: Document
  readonly sourceAt: (offset: number) => string
  readonly directory: string
  readonly environment: Environment
  readonly report: Report
}

/** Converts YAML nodes to sections and options, and reports those that do not fit their shape. */
class Reader {
  readonly #deps: ReaderDeps

  constructor(deps: ReaderDeps) {
    this.#deps = deps
  }

  /** Reads a mapping, and the mappings below it. */
  section(written: unknown, shape: Shape, { name, source }: KeyLocation): Section {
    const { report, sourceAt } = this.#deps
    const node = this.#resolve(written)
    const options: Record<string, FileOption> = {}
    const sections: Record<string, Section> = {}
    if (!isMap(node) && !isEmpty(node)) {
      const lookalike = isScalar(node) ? findLookalike(String(node.value)) : undefined
      const cause = lookalike === undefined ? '' : `, but has ${lookalike}`
      report(source, `${name || 'the file'} must be a mapping of keys and values${cause}`)
      return { source, options, sections }
    }

    const seen = new Set<string>()
    const pairs = isMap(node) ? node.items : []
    for (const pair of pairs) {
      const key = isScalar(pair.key) ? String(pair.key.value) : ''
      const location = {
        name: name ? `${name}.${key}` : key,
        source: sourceAt((pair.key as Node | null)?.range?.[0] ?? 0),
      }
      seen.add(key)

      const inner = shape.each ?? own(shape.sections, key)
      const spec = own(shape.keys, key)
      const lookalike = findLookalike(key)
      if (lookalike !== undefined) report(location.source, `this key has ${lookalike}`)
      else if (shape.each !== undefined && !MACHINE_NAME.test(key))
        report(
          location.source,
          "a machine's name must consist of 1 to 36 letters, digits, dots, dashes or underscores",
        )
      else if (inner !== undefined) sections[key] = this.section(pair.value, inner, location)
      else if (spec === undefined)
        report(location.source, describeUnknown(key, shape, { name, isBare: isEmpty(pair.value) }))
      else Object.assign(options, this.#option(pair.value, spec, location))
    }

    for (const [key, { required }] of Object.entries(shape.keys))
      if (required && !seen.has(key)) report(source, `${name || 'the file'} needs the key "${key}"`)
    return { source, options, sections }
  }

  /** Reads the value of one key. Returns it by its flag, or no option if the value is invalid or expands to nothing. */
  #option(written: unknown, spec: OptionSpec, { name, source }: KeyLocation): FileOptions {
    const node = this.#resolve(written)
    const nodes = spec.type === 'list' && isSeq(node) ? node.items.map((item) => this.#resolve(item)) : [node]
    try {
      if (nodes.some(isEmpty)) throw invalid(`${name} has no value`)
      if (!nodes.every(isScalar))
        throw invalid(`${name} must be ${spec.type === 'list' ? 'a list of values' : 'a single value'}`)

      // Refuse a character that only seems to be a quote or a space, unless real quotes show that it is meant.
      for (const { type, value } of nodes) {
        const lookalike = type === 'PLAIN' ? findLookalike(String(value).trim()) : undefined
        if (lookalike !== undefined) throw invalid(`${name} has ${lookalike}`)
      }

      // Expand variables. An unset one is only recorded, because it is a mistake only for a command that
      // uses the option.
      const expanded = nodes.map(({ value }) => expand(String(value), name, this.#deps.environment))
      const unset = expanded.find((item) => item.unset !== undefined)?.unset
      if (unset !== undefined) return { [spec.flag]: { text: '', source, unset } }

      // Treat a value that expands to nothing as absent, so that `${VARIABLE:-}` makes a key optional.
      const items = expanded.flatMap(({ text }) => (spec.type === 'list' ? text.split(',') : text))
      const present = items.map((item) => item.trim()).filter((item) => item !== '')
      if (present.length === 0 && spec.type !== 'list' && !spec.required) return {}

      const text = present.map((item) => absolute(spec, item, this.#deps.directory)).join()
      const value = parseValue(spec, text, { name, quotesText: false }) // throws if the text is invalid

      // Keep one spelling of a switch or a choice, because the later steps compare texts.
      const hasSpellings = spec.type === 'switch' || spec.type === 'choice'
      return { [spec.flag]: { text: hasSpellings ? String(value) : text, source } }
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      this.#deps.report(source, withKeys(error.message))
      return {}
    }
  }

  /** Follows a YAML alias to its anchor. */
  #resolve(node: unknown): unknown {
    return isAlias(node) ? node.resolve(this.#deps.document) : node
  }
}

/** Looks up a key without the prototype, so that a name such as `constructor` finds nothing. */
function own<T>(record: Readonly<Record<string, T>>, key: string): T | undefined {
  return Object.hasOwn(record, key) ? record[key] : undefined
}

function isEmpty(node: unknown): boolean {
  if (isScalar(node))
    return node.value === '' || (node.type === 'PLAIN' && /^(~|null)$/.test(String(node.value)))
  return node === null || node === undefined
}

function invalid(message: string): Fault {
  return new Fault('options/invalid', message)
}

/**
 * Replaces `${NAME}`, `${NAME:-default}` and `$$` in a value. The result's `unset` names the first variable
 * that has no value.
 */
function expand(
  written: string,
  key: string,
  environment: Environment,
): { text: string; unset: string | undefined } {
  let unset: string | undefined
  const text = written.replaceAll(VARIABLE, (match, name?: string, fallback?: string) => {
    if (match === '$$') return '$'
    if (name === undefined)
      throw invalid(
        `${key} has a malformed variable: write \${NAME} or \${NAME:-default}, or $$ for a dollar sign`,
      )

    const value = own(environment, name) || fallback
    if (value === undefined) unset ??= name
    return value ?? ''
  })
  return { text, unset }
}

/**
 * Resolves a value that is a path against the directory of the cluster file, and returns any other value
 * unchanged. Four options take a path only in some forms: a node's IPC socket, a file of API keys, a
 * directory of snapshots, and a file with the chain's rules.
 */
function absolute({ flag, value, address }: OptionSpec, text: string, directory: string): string {
  if (address === 'client') {
    const [, scheme = '', path] = /^(ipc:|unix:)?([^:~][^:]*)$/.exec(text) ?? []
    if (path === undefined || path.startsWith('//')) return text
    return scheme !== '' || isSocketPath(path) ? scheme + resolve(directory, path) : text
  }

  if (value === 'files') return text.replace(/[^,]+/g, (path) => resolve(directory, path.trim()))

  const isPath =
    value === 'file' ||
    value === 'dir' ||
    (flag === 'keys' && text !== 'control') ||
    (flag === 'snapshots' && !/:|^gossip$/.test(text)) ||
    (flag === 'chain' && /[./]/.test(text))
  return isPath ? resolve(directory, text) : text
}

/**
 * Returns the message for an unknown key, with the most likely correction.
 *
 * @param isBare true if the key has no value. It may then be the rest of a value with a comma, such as a password.
 */
function describeUnknown(
  key: string,
  shape: Shape,
  { name, isBare }: { name: string; isBare: boolean },
): string {
  const where = name === '' ? '' : ` in ${name}`
  const known = [...Object.keys(shape.keys), ...Object.keys(shape.sections)]
  const [word = ''] = /^[A-Za-z][\w-]{0,39}/.exec(key) ?? []
  if (key.startsWith(`${word}:`) && known.includes(word)) return `"${word}:" needs a space after the colon`

  // Do not quote a key that may be part of a value, which could be a secret.
  const needsQuotes = `unknown key${where}; a value that contains a comma or a colon needs quotes`
  if (word !== key) return needsQuotes

  const camel = keyOf(word)
  const elsewhere = known.includes(camel) ? [] : whereAccepted(camel)
  if (elsewhere.length > 0)
    return `"${key}" does not belong ${where.trim() || 'at the top level'}: set it ${elsewhere.join(' or ')}`

  const similar = nearest(camel, known)
  if (similar !== undefined) return `unknown key "${key}"${where}; did you mean "${similar}"?`
  if (isBare) return needsQuotes
  return `unknown key "${key}"${where}; see docs/reference/cluster-file.md`
}

/** Lists where in the file a key is accepted, under this name or as the key of the flag with this name. */
function whereAccepted(key: string): string[] {
  if (Object.hasOwn(TOP_KEYS, key) || Object.hasOwn(FILE_SHAPE.sections, key)) return ['at the top level']
  if (Object.hasOwn(MACHINE_KEYS, key)) return ["in a machine's entry"]

  return (Object.keys(SECTIONS) as SectionName[]).flatMap((section) =>
    Object.entries<OptionSpec>(SECTIONS[section])
      .filter(([name, { flag }]) => name === key || keyOf(flag) === key)
      .map(([name]) => `as ${section}.${name}`),
  )
}
