/**
 * Decodes objects like Go's encoding/json decodes structs. Fields are read in the order of the text, the case
 * of their names does not matter, and unknown fields are ignored. A value of the wrong kind is an error only
 * after the whole object was read. An error of a type's own UnmarshalJSON ends the decoding at once.
 */
import type { RpcFailure } from '#rpc/errors.ts'
import { cannot, goKind, type Into } from './geth-hex.ts'

/** The first error about a wrong kind within one json.Unmarshal. */
export interface Remembered {
  error?: RpcFailure
}

/** Where a struct is: a parameter of its own, or, with `field`, in that field of another struct. */
export type StructPlace = Omit<Into, 'type'>

/** Go's name for a field in errors: its struct, then all the fields that lead to it. */
export function fieldName(struct: string, name: string, { field: outer }: StructPlace): string {
  return outer === undefined ? `${struct}.${name}` : `${struct}${outer.slice(outer.indexOf('.'))}.${name}`
}

/**
 * Runs one json.Unmarshal.
 * @throws RpcFailure
 */
export function reading<T>(read: (remembered: Remembered) => T): T {
  const remembered: Remembered = {}
  const out = read(remembered)
  if (remembered.error !== undefined) throw remembered.error
  return out
}

/** The fields of an object that are in `names`, in the order of the text. A null value stays null. */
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

/** The field that a key belongs to; undefined for an unknown key. */
export function nameOf<Name extends string>(names: ReadonlyMap<string, Name>, key: string): Name | undefined {
  return names.get(key) ?? names.get(folded(key))
}

/** The fields of a struct by name, by the form that clients send, and by the folded form. */
export function fieldNames<Name extends string>(...names: readonly Name[]): ReadonlyMap<string, Name> {
  const sent = (name: string): string => name.charAt(0).toLowerCase() + name.slice(1)
  return new Map(names.flatMap((name) => [name, sent(name), folded(name)].map((key) => [key, name] as const)))
}

/**
 * Folds a key like Go, where the letter ſ (U+017F) equals s. Lower case already turns the Kelvin sign into k.
 */
function folded(key: string): string {
  return key.toLowerCase().replaceAll('\u017f', 's')
}

export function isPlainObject(value: unknown): value is object {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

/** The value if it is an object. Otherwise remembers an error and returns undefined. */
export function objectOf(value: unknown, into: Into, remembered: Remembered): object | undefined {
  if (isPlainObject(value)) return value
  remembered.error ??= cannot(goKind(value), into)
  return undefined
}

/** The value if it is a list. Otherwise remembers an error and returns undefined. */
export function listOf(value: unknown, into: Into, remembered: Remembered): readonly unknown[] | undefined {
  if (Array.isArray(value)) return value
  remembered.error ??= cannot(goKind(value), into)
  return undefined
}
