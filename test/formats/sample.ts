/** Samples of Drover's stored and wire formats, and the helpers that define them. */
import assert from 'node:assert/strict'
import { globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { toHex } from '#base/lib/bytes.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'

export const SRC = join(import.meta.dirname, '..', '..', 'src')

export interface Format {
  /** For a protocol, its key in `NEWEST` (src/cluster/net/versions.ts). */
  readonly name: string
  readonly version: number
  readonly samples: readonly Sample[]
}

/** The bytes of a sample: a single message under the empty name, or files and messages by their names. */
export type Parts = Readonly<Record<string, Uint8Array>>

export interface Sample {
  /** Without spaces or slashes. */
  readonly name: string
  /** Produces the bytes with today's code. */
  write(): Parts | Promise<Parts>
  /** Reads recorded bytes with today's code. @throws unless they have the expected content */
  check(parts: Parts): unknown
  /** False if `write` need not give the recorded bytes: they vary, or only an earlier build wrote them. */
  readonly isReproducible?: false
  /** The rows of docs/internals/files.md that it covers, by their first cell. */
  readonly rows?: readonly string[]
}

export interface Codec<T> {
  encode(value: T): Uint8Array | Promise<Uint8Array>
  /** @param expected only for context that the protocol carries elsewhere, such as the kind of the request */
  decode(bytes: Uint8Array, expected: T): unknown
}

/**
 * Creates a sample for each value, named `GROUP.KEY`.
 *
 * @param kinds each needs a value whose key is the kind, or begins with it and a dot
 */
export function messages<T>(
  group: string,
  { encode, decode, kinds = [] }: Codec<T> & { readonly kinds?: readonly string[] },
  values: Readonly<Record<string, NoInfer<T>>>,
): Sample[] {
  const missing = kinds.filter((kind) => !Object.keys(values).some((key) => key.split('.')[0] === kind))
  const fail = (kind: string) => () => assert.fail(`add a sample of the kind ${kind} to the group ${group}`)
  return [
    ...Object.entries(values).map(
      ([key, value]): Sample => ({
        name: `${group}.${key}`,
        write: async () => ({ '': await encode(value) }),
        check: async (parts) => assertSame(await decode(partOf(parts), value), value),
      }),
    ),
    ...missing.map((kind) => ({ name: `${group}.${kind}`, write: fail(kind), check: fail(kind) })),
  ]
}

/** Creates a value for each member of an enumeration, with the keys `KIND.MEMBER`. */
export function each<M extends string, const T>(
  kind: string,
  members: readonly M[],
  valueOf: (member: M) => T,
) {
  return Object.fromEntries(members.map((member) => [`${kind}.${member}`, valueOf(member)]))
}

/** Creates a sample of the files that `write` leaves in an empty directory, once its scope has closed. */
export function files(
  name: string,
  {
    write,
    check,
    ...more
  }: Omit<Sample, 'name' | 'write' | 'check'> &
    Record<'write' | 'check', (dir: string, scope: Scope) => unknown>,
): Sample {
  const inDirectory = async (parts: Parts, work: typeof write): Promise<Parts> => {
    const dir = mkdtempSync(join(tmpdir(), 'drover-formats-'))
    using _ = { [Symbol.dispose]: () => rmSync(dir, { recursive: true }) }
    for (const [path, bytes] of Object.entries(parts)) {
      mkdirSync(dirname(join(dir, path)), { recursive: true })
      writeFileSync(join(dir, path), bytes)
    }
    {
      await using scope = openScope(name)
      await work(dir, scope)
    }
    const paths = globSync(['**/*', '**/.*'], { cwd: dir }).filter((path) =>
      statSync(join(dir, path)).isFile(),
    )
    return Object.fromEntries(paths.sort().map((path) => [path, readFileSync(join(dir, path))]))
  }
  return { name, write: () => inDirectory({}, write), check: (parts) => inDirectory(parts, check), ...more }
}

export function partOf(parts: Parts, name = ''): Uint8Array {
  return parts[name] ?? assert.fail(`the part "${name}" is missing`)
}

/** Like `assert.deepEqual`, but ignores undefined fields and the class of byte arrays. */
export function assertSame(actual: unknown, expected: unknown): void {
  assert.deepEqual(plain(actual), plain(expected))
}

function plain(value: unknown): unknown {
  if (value instanceof Uint8Array) return { bytes: toHex(value) }
  if (value instanceof Map || Array.isArray(value)) return [...value].map(plain)
  if (typeof value !== 'object' || value === null) return value
  const fields = Object.entries(value).filter(([, field]) => field !== undefined)
  return Object.fromEntries(fields.map(([key, field]) => [key, plain(field)]))
}

/**
 * Lists the members of a table that a module keeps to itself: the strings of an array, the kinds of a list of
 * schemas, or the keys of an object.
 *
 * @param start the text in front of the table's opening bracket
 */
export function membersOf<M extends string = never>(file: string, start: string): M[] {
  const text = sourceAfter(file, start).replaceAll(/\/\/.*|\/\*[^]*?\*\//g, '')
  let end = 1
  let depth = 1
  let outer = ''
  for (; depth > 0; end++) {
    const character = text[end] ?? assert.fail(`the table after "${start}" in ${file} does not end`)
    depth += Number('([{'.includes(character)) - Number(')]}'.includes(character))
    if (depth === 1) outer += character
  }
  const kinds = [...text.slice(0, end).matchAll(/(?<=kind: v\.literal\(')\w+/g)].flat()
  const found =
    text[0] === '{' ? outer.match(/(?<=(^|,)\s*)\w+/g) : (outer.match(/(?<=')[\w-]+(?=')/g) ?? kinds)
  assert.ok(found?.length, `the table after "${start}" in ${file} has no members`)
  return found as M[]
}

/** Returns the number that a module assigns to a constant. */
export function constantOf(file: string, name: string): number {
  return Number(/\d+/.exec(sourceAfter(file, `const ${name} = `))?.[0])
}

function sourceAfter(file: string, start: string): string {
  const text = readFileSync(join(SRC, file), 'utf8')
  assert.ok(text.includes(start), `src/${file} no longer contains "${start}": update its samples`)
  return text.slice(text.indexOf(start) + start.length)
}

/** Returns bytes that count up from `first`, so that a change of their order shows. */
export function bytesOf(first: number, length = 4): Uint8Array {
  return Uint8Array.from({ length }, (_, i) => first + i)
}

export function hashOf(first: number): BlockHash {
  return toHex(bytesOf(first, 32)) as BlockHash
}

export function blockOf(number: number): BlockRef {
  return { number, hash: hashOf(number) }
}

export const HEAD = { position: 2 ** 33 + 5, head: blockOf(300), safe: blockOf(290), finalized: blockOf(280) }
