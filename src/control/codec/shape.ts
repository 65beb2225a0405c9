/** Checks of parsed JSON. A shape gives undefined for a value that fits, else the place and what must stand there. */
export type Shape = (value: unknown) => string | undefined

export function is(wanted: string, fits: (value: unknown) => boolean): Shape {
  return (value) => (fits(value) ? undefined : ` must be ${wanted}`)
}

export function whole(min = 0, max = Number.MAX_SAFE_INTEGER): Shape {
  const wanted = `a whole number from ${min}${max === Number.MAX_SAFE_INTEGER ? ' on' : ` to ${max}`}`
  return is(
    wanted,
    (value) => typeof value === 'number' && Number.isInteger(value) && value >= min && value <= max,
  )
}

export function text(min: number, max: number): Shape {
  return is(
    `a Unicode text of ${min} to ${max} characters`,
    (value) =>
      typeof value === 'string' && value.length >= min && value.length <= max && value.isWellFormed(),
  )
}

export function matching(wanted: string, pattern: RegExp): Shape {
  return is(wanted, (value) => typeof value === 'string' && pattern.test(value))
}

export function oneOf(...values: readonly unknown[]): Shape {
  return is(`one of ${values.join(', ')}`, (value) => values.includes(value))
}

export function optional(shape: Shape): Shape {
  return (value) => (value === undefined ? undefined : shape(value))
}

export function list(item: Shape, max = Number.POSITIVE_INFINITY): Shape {
  return (value) => {
    if (!Array.isArray(value) || value.length > max) return ` must be a list of at most ${max}`
    const at = value.findIndex((each) => item(each) !== undefined)
    return at < 0 ? undefined : `[${at}]${item(value[at])}`
  }
}

/** An unknown field is an error: a misspelt guard must not become a write without a guard. */
export function record(fields: Readonly<Record<string, Shape>>): Shape {
  const known = Object.entries(fields).map(([name, shape]) => ({ name, shape }))
  const names = new Set(Object.keys(fields))
  return (value) => {
    if (typeof value !== 'object' || value === null || Array.isArray(value)) return ' must be an object'
    for (const name in value) if (!names.has(name)) return ` has the unknown field "${name.slice(0, 40)}"`
    for (const { name, shape } of known) {
      const wrong = shape((value as Record<string, unknown>)[name])
      if (wrong !== undefined) return `.${name}${wrong}`
    }
    return undefined
  }
}

/** A union of records, discriminated by the field `kind`. */
export function variants<Kind extends string>(kinds: Record<Kind, Readonly<Record<string, Shape>>>): Shape {
  const names = Object.keys(kinds) as Kind[]
  const shapes = new Map<unknown, Shape>(
    names.map((kind) => [kind, record({ kind: oneOf(kind), ...kinds[kind] })]),
  )
  const unknown: Shape = () => `.kind must be one of ${names.join(', ')}`
  return (value) => (shapes.get((value as { kind?: unknown } | null | undefined)?.kind) ?? unknown)(value)
}
