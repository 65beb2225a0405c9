/** Checks of parsed JSON. Each has a limit and returns a copy without unknown fields, so its result has a bounded size. */
import { Fault } from '#lib/fault.ts'

/** @throws Fault member/malformed */
export type Shape<T> = (value: unknown) => T
type Fields = Readonly<Record<string, Shape<unknown>>>
type Optional<F extends Fields> = { [K in keyof F]: undefined extends ReturnType<F[K]> ? K : never }[keyof F]
type Values<F extends Fields> = { readonly [K in Exclude<keyof F, Optional<F>>]: ReturnType<F[K]> } & {
  readonly [K in Optional<F>]?: ReturnType<F[K]>
}
type Variants<V extends Record<string, Fields>> = {
  [K in keyof V]: { readonly kind: K } & Values<V[K]>
}[keyof V]

export function malformed(wanted: string): never {
  throw new Fault('member/malformed', `a message of the overlay is malformed: ${wanted} is wanted`)
}

export function whole(max = Number.MAX_SAFE_INTEGER): Shape<number> {
  return (value) =>
    typeof value === 'number' && Number.isInteger(value) && value >= 0 && value <= max
      ? value
      : malformed(`a whole number up to ${max}`)
}

/** By default without control characters, which would steer the terminal that shows the text. */
export function text(lengthMax: number, pattern = /^\P{Cc}*$/u): Shape<string> {
  return (value) =>
    typeof value === 'string' && value.length <= lengthMax && pattern.test(value)
      ? value
      : malformed(`a plain text of up to ${lengthMax} characters`)
}

export function oneOf<const W>(...words: readonly W[]): Shape<W> {
  return (value) => (words.includes(value as W) ? (value as W) : malformed(words.join(' or ')))
}

export function optional<T>(shape: Shape<T>): Shape<T | undefined> {
  return (value) => (value === undefined ? undefined : shape(value))
}

export function list<T>(item: Shape<T>, lengthMax: number): Shape<readonly T[]> {
  return (value) =>
    Array.isArray(value) && value.length <= lengthMax
      ? value.map(item)
      : malformed(`a list of up to ${lengthMax}`)
}

export function pair<A, B>(first: Shape<A>, second: Shape<B>): Shape<readonly [A, B]> {
  return (value) => (Array.isArray(value) ? [first(value[0]), second(value[1])] : malformed('a pair'))
}

export function record<F extends Fields>(fields: F): Shape<Values<F>> {
  const entries = Object.entries(fields)
  return (value) => {
    if (typeof value !== 'object' || value === null) return malformed('an object')
    const copy: Record<string, unknown> = {}
    for (const [name, shape] of entries) {
      const field = shape((value as Record<string, unknown>)[name])
      if (field !== undefined) copy[name] = field
    }
    return copy as Values<F>
  }
}

/** A union whose field `kind` names the variant. */
export function variants<V extends Record<string, Fields>>(all: V): Shape<Variants<V>> {
  const shapes = new Map<unknown, Shape<unknown>>(
    Object.entries(all).map(([kind, fields]) => [kind, record({ kind: oneOf(kind), ...fields })]),
  )
  return (value) =>
    (shapes.get((value as { kind?: unknown } | null)?.kind) ?? malformed('a known kind'))(
      value,
    ) as Variants<V>
}
