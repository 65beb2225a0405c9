/**
 * Decodes JSON objects as Go's encoding/json decodes structs, so that errors match geth's.
 *
 * Fields are read in source order, names match case-insensitively, and unknown fields are ignored. A type
 * mismatch is reported only after the whole object has been read, whereas an error from a type's own
 * UnmarshalJSON stops decoding immediately.
 */
import type { RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { cannotUnmarshal, goKind, type DecodeTarget } from './geth-hex.ts'

/** Holds the first type mismatch of one json.Unmarshal, which is reported when decoding ends. */
export interface DecodeState {
  error?: RpcFailure
}

/** Location of a struct: a parameter itself or, with `field`, a field of another struct. */
export interface StructLocation extends Omit<DecodeTarget, 'type'> {
  /**
   * True if the struct is decoded inside a type's own UnmarshalJSON. Errors then name the struct around that
   * type.
   */
  readonly isInUnmarshaler?: boolean
}

/** Returns Go's name for a field in errors: its struct, followed by the path of fields that leads to it. */
export function fieldName(
  struct: string,
  name: string,
  { field: outer, isInUnmarshaler }: StructLocation,
): string {
  if (outer === undefined) return `${struct}.${name}`

  const path = isInUnmarshaler === true ? outer : struct + outer.slice(outer.indexOf('.'))
  return `${path}.${name}`
}

/**
 * Runs `read` as one json.Unmarshal, then throws the first type mismatch that it recorded.
 *
 * @throws RpcFailure
 */
export function unmarshal<T>(read: (state: DecodeState) => T): T {
  const state: DecodeState = {}
  const out = read(state)
  if (state.error !== undefined) throw state.error
  return out
}

/**
 * Returns the fields of `json` that are in `names`, in source order and under their canonical names. Null
 * values are included.
 */
export function structFields<Name extends string>(
  json: object,
  names: ReadonlyMap<string, Name>,
): (readonly [name: Name, value: unknown])[] {
  const fields: [Name, unknown][] = []
  for (const key of Object.keys(json)) {
    const name = nameOf(names, key)
    if (name !== undefined) fields.push([name, (json as Readonly<Record<string, unknown>>)[key]])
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

/** Returns true for a JSON object, and false for null, arrays and primitives. */
export function isPlainObject(value: unknown): value is object {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

/** Returns the value if it is an object. Otherwise records a type mismatch and returns undefined. */
export function objectOf(value: unknown, into: DecodeTarget, state: DecodeState): object | undefined {
  if (isPlainObject(value)) return value
  state.error ??= cannotUnmarshal(goKind(value), into)
  return undefined
}

/** Returns the value if it is an array. Otherwise records a type mismatch and returns undefined. */
export function listOf(
  value: unknown,
  into: DecodeTarget,
  state: DecodeState,
): readonly unknown[] | undefined {
  if (Array.isArray(value)) return value
  state.error ??= cannotUnmarshal(goKind(value), into)
  return undefined
}
