/** The defaults of an option table, so that a new option needs no change to the simulator or to fixtures. */
import type { OptionSpec, OptionTable, OptionValues } from '#base/lib/options.ts'
import { parseBytes, parseDuration, parseHorizon } from '#base/lib/units.ts'

const PARSERS = {
  text: String,
  choice: String,
  integer: Number,
  duration: parseDuration,
  bytes: parseBytes,
  horizon: parseHorizon,
  list: (text) => (text === '' ? [] : text.split(',')),
  switch: (text) => text === 'true',
} satisfies Record<OptionSpec['type'], (text: string) => unknown>

/**
 * Returns the option values of a process that is started without options. A required option is parsed from an
 * empty string.
 */
export function defaultsOf<T extends OptionTable>(table: T): OptionValues<T> {
  const values = Object.entries(table).map(([name, spec]) => {
    const text = spec.default ?? (spec.required || spec.type === 'switch' ? '' : undefined)
    return [name, text === undefined ? undefined : PARSERS[spec.type](text)]
  })
  return Object.fromEntries(values) as OptionValues<T>
}
