/**
 * Decodes JSON objects as the encoding/json of Go 1.27 decodes structs, so that errors match geth's.
 *
 * Fields are read in source order, names match case-insensitively, and unknown fields are ignored. The first
 * invalid value is reported.
 */
import type { RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { goKind, invalidArgument } from './geth-hex.ts'

/** Where a value is within one json.Unmarshal. A type that decodes itself starts another, with a root of its own. */
export interface Location {
  /** The index of the parameter. */
  readonly index: number
  /** The name of the outermost type. It is empty for a pointer, such as an optional parameter, and for an unnamed type. */
  readonly root: string
  /** The keys and list indexes that lead to the value, as the request spells them, each after a dot. */
  readonly path: string
}

/** Returns the location of an outermost value. */
export function rootOf(index: number, root = ''): Location {
  return { index, root, path: '' }
}

/** Returns the location of a field, a map's entry or a list's item. */
export function inside({ index, root, path }: Location, key: string | number): Location {
  return { index, root, path: `${path}.${key}` }
}

/**
 * Creates geth's -32602 error for a value that does not fit its Go type.
 *
 * @param what describes the value, usually by its {@link goKind}
 */
export function typeMismatch(what: string, at: Location, type: string): RpcFailure {
  return invalidArgument(at.index, mismatchMessage(what, at, type))
}

/** Returns the message of Go's `json.UnmarshalTypeError`. */
export function mismatchMessage(what: string, { root, path }: Omit<Location, 'index'>, type: string): string {
  if (path === '') return `json: cannot unmarshal ${what} into Go value of type ${type}`

  const isListItem = /\.\d+$/.test(path)
  return `json: cannot unmarshal ${what} into ${isListItem ? '' : 'Go struct field '}${root}${path} of type ${type}`
}

/**
 * Returns the fields of `json` that are in `names`, in source order. Each has its canonical name, its value, which
 * may be null, and its key as the request spells it.
 */
export function structFields<Name extends string>(
  json: object,
  names: ReadonlyMap<string, Name>,
): (readonly [name: Name, value: unknown, key: string])[] {
  const fields: [Name, unknown, string][] = []
  for (const key of Object.keys(json)) {
    const name = nameOf(names, key)
    if (name !== undefined) fields.push([name, (json as Readonly<Record<string, unknown>>)[key], key])
  }
  return fields
}

/** Returns the field that a JSON key refers to, or undefined for an unknown key. */
export function nameOf<Name extends string>(names: ReadonlyMap<string, Name>, key: string): Name | undefined {
  return names.get(key) ?? names.get(foldCase(key))
}

/**
 * Builds the key lookup for a struct's fields. Each field is found by its name, its lower camel case form and
 * its case-folded form.
 */
export function fieldNames<Name extends string>(...names: readonly Name[]): ReadonlyMap<string, Name> {
  const lowerCamelCase = (name: string): string => name.charAt(0).toLowerCase() + name.slice(1)
  return new Map(
    names.flatMap((name) => [name, lowerCamelCase(name), foldCase(name)].map((key) => [key, name] as const)),
  )
}

/**
 * Case-folds a key as Go does, where the letter ſ (U+017F) equals s. Lower-casing already turns the Kelvin
 * sign into k.
 */
function foldCase(key: string): string {
  return key.toLowerCase().replaceAll('\u017f', 's')
}

/** Returns true if a number fits Go's `int`, whose largest value rounds to 2^63 here. */
export function isInt(value: number): boolean {
  return Number.isInteger(value) && Math.abs(value) <= 2 ** 63
}

/** Returns true if a number fits Go's `uint64`, whose largest value rounds to 2^64 here. */
export function isUint64(value: number): boolean {
  return Number.isInteger(value) && value >= 0 && value <= 2 ** 64
}

/** Returns true for a JSON object, and false for null, arrays and primitives. */
export function isPlainObject(value: unknown): value is object {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

/**
 * Returns the value of a struct or map of this Go type. As in Go, null has no fields.
 *
 * @throws RpcFailure if it is no object
 */
export function objectOf(value: unknown, at: Location, type: string): object {
  if (value === null) return {}
  if (isPlainObject(value)) return value
  throw typeMismatch(goKind(value), at, type)
}

/**
 * Returns the value of a list of this Go type. As in Go, null has no items.
 *
 * @throws RpcFailure if it is no array
 */
export function listOf(value: unknown, at: Location, type: string): readonly unknown[] {
  if (value === null) return []
  if (Array.isArray(value)) return value
  throw typeMismatch(goKind(value), at, type)
}
