/**
 * Bounded valibot schemas, and error messages for untrusted JSON. A message names the path and the expected
 * value, but never quotes the received one, which may be huge or a secret.
 */
import * as v from 'valibot'

export type Schema<T = unknown> = v.GenericSchema<unknown, T>

/** Accepts an integer from `min` to `max`, both included. */
export function integer(min = 0, max = Number.MAX_SAFE_INTEGER): Schema<number> {
  const upperBound = max === Number.MAX_SAFE_INTEGER ? ' on' : ` to ${max}`
  const message = `must be an integer from ${min}${upperBound}`
  return v.pipe(v.number(message), v.integer(message), v.minValue(min, message), v.maxValue(max, message))
}

/** Accepts a string of `min` to `max` UTF-16 code units without lone surrogates. */
export function boundedString(min: number, max: number): Schema<string> {
  const message = `must be a Unicode string of ${min} to ${max} characters`
  const isValid = (text: string): boolean => text.length >= min && text.length <= max && text.isWellFormed()
  return v.pipe(v.string(message), v.check(isValid, message))
}

/** Accepts a string that matches `pattern`. @param expected completes "must be …" */
export function matching(expected: string, pattern: RegExp): Schema<string> {
  return v.pipe(v.string(`must be ${expected}`), v.regex(pattern, `must be ${expected}`))
}

/** Accepts an array of at most `max` items. Unlike `v.maxLength`, it checks the length before the items. */
export function boundedArray<T>(item: Schema<T>, max: number): Schema<readonly T[]> {
  const isShort = (value: unknown): boolean => Array.isArray(value) && value.length <= max
  return v.pipe(v.custom<unknown[]>(isShort, `must be an array of at most ${max} items`), v.array(item))
}

/** Accepts a union of strict objects that is discriminated by `kind`. It does not compile unless every kind has fields. */
export function strictVariants<Kind extends string>(fieldsByKind: Record<Kind, v.ObjectEntries>): Schema {
  const variants = Object.entries<v.ObjectEntries>(fieldsByKind)
  return v.variant(
    'kind',
    variants.map(([kind, fields]) => v.strictObject({ kind: v.literal(kind), ...fields })),
  )
}

const CONFIG: v.Config<v.BaseIssue<unknown>> = {
  abortEarly: true,
  message: ({ expected }) => `must be ${expected === 'Object' ? 'an object' : expected}`,
}

/**
 * Validates `value` and returns the schema's output.
 * @param toError builds the error to throw from the first problem (see `findProblem`)
 */
export function parse<T>(schema: Schema<T>, value: unknown, toError: (problem: string) => Error): T {
  const result = v.safeParse(schema, value, CONFIG)
  if (result.success) return result.output
  throw toError(describe(result.issues[0]))
}

/**
 * Returns the first problem of `value`, or undefined if it is valid. The text continues the name of the value,
 * for example `.puts[0].key is missing` or ` must be an object`.
 */
export function findProblem(schema: Schema, value: unknown): string | undefined {
  const { issues } = v.safeParse(schema, value, CONFIG)
  return issues && describe(issues[0])
}

/** The length to which a message cuts the name of an unknown field, because that name is untrusted input. */
const FIELD_CHARACTERS_MAX = 40

/** Formats an issue as the path to the value, followed by what is wrong with it. */
function describe({ path, expected, input, message }: v.BaseIssue<unknown>): string {
  const steps = path?.map(({ key }) => (typeof key === 'number' ? `[${key}]` : `.${String(key)}`)) ?? []
  if (path?.at(-1)?.origin !== 'key') return `${steps.join('')} ${message}`

  // The issue is about a key of an object: a required key is missing, or no such key was expected.
  if (expected !== 'never') return `${steps.join('')} is missing`
  return `${steps.slice(0, -1).join('')} has the unknown field "${String(input).slice(0, FIELD_CHARACTERS_MAX)}"`
}
