/**
 * Resolves an option table to typed values, and records the origin of each. In order of precedence, the sources are
 * flags, the environment, the config file, the control store and the default.
 */
import { parseUint64, toJsonInteger } from '#lib/json-integer.ts'
import { Fault } from '#lib/fault.ts'
import type { OptionSpec, OptionTable, OptionValues } from '#lib/options.ts'
import { flagUsage, parseCommandLine } from './flags.ts'
import { formatValue } from './format.ts'
import { parseBytes, parseDuration, parseHorizon } from './units.ts'
import { normalizeAddress } from './address.ts'

export type Origin = 'flag' | 'environment' | 'config file' | 'control store' | 'default' | 'absent'

/** The raw sources from which options are resolved. */
export interface OptionSources {
  /** Arguments after the command's name. */
  readonly args: readonly string[]
  readonly environment: Readonly<Record<string, string | undefined>>
  /** The parsed config file: flag names and values. Undefined if there is no file. */
  readonly file?: Readonly<Record<string, unknown>>
  /** Flag names and values from the control store. */
  readonly stored?: Readonly<Record<string, string>> | undefined
}

export interface ParsedOptions<T extends OptionTable> {
  readonly values: OptionValues<T>
  readonly origins: { readonly [K in keyof T]: Origin }
  /** Arguments that are not options, in order. */
  readonly operands: readonly string[]
}

/** Returns the environment variable of a flag: `block-time` is DROVER_BLOCK_TIME. */
export function environmentName(flag: string): string {
  return `DROVER_${flag.toUpperCase().replaceAll('-', '_')}`
}

/** Resolves and validates every option. @throws Fault options/unknown, options/invalid, options/missing */
export function parseOptions<T extends OptionTable>(table: T, sources: OptionSources): ParsedOptions<T> {
  const parsed = resolveOptions(table, sources)
  for (const [name, spec] of Object.entries(table)) {
    if (!spec.required || parsed.values[name] !== undefined) continue
    const hint = `${flagUsage(spec)}, ${environmentName(spec.flag)} or the config file`
    throw new Fault('options/missing', `--${spec.flag} is required: set it with ${hint}`)
  }
  return parsed
}

/** Like `parseOptions`, but allows a required option to be missing. @throws Fault options/unknown, options/invalid */
export function resolveOptions<T extends OptionTable>(table: T, sources: OptionSources): ParsedOptions<T> {
  const { flags, operands } = parseCommandLine(table, sources.args)
  const values: Record<string, unknown> = {}
  const origins: Record<string, Origin> = {}
  for (const [name, spec] of Object.entries(table)) {
    const { text, origin } = lookUp(spec, flags[spec.flag], sources)
    origins[name] = origin
    values[name] =
      text === undefined ? (spec.type === 'switch' ? false : undefined) : valueOf(spec, text, origin)
  }
  return { values: values as OptionValues<T>, origins: origins as ParsedOptions<T>['origins'], operands }
}

function lookUp(
  spec: OptionSpec,
  flag: string | undefined,
  sources: OptionSources,
): { text: string | undefined; origin: Origin } {
  if (flag !== undefined) return { text: flag, origin: 'flag' }
  const variable = sources.environment[environmentName(spec.flag)]
  if (variable !== undefined) return { text: variable, origin: 'environment' }
  const entry = sources.file?.[spec.flag]
  if (entry !== undefined) {
    if (spec.type === 'uint64' && typeof entry === 'number' && entry > Number.MAX_SAFE_INTEGER)
      throw new Fault('options/invalid', `${spec.flag} in the config file exceeds 2^53: put it in quotes`)
    const text = Array.isArray(entry) ? entry.join(',') : String(entry)
    return { text, origin: 'config file' }
  }
  const stored = sources.stored?.[spec.flag]
  if (stored !== undefined) return { text: stored, origin: 'control store' }
  return spec.default === undefined
    ? { text: undefined, origin: 'absent' }
    : { text: spec.default, origin: 'default' }
}

function valueOf(spec: OptionSpec, text: string, origin: Origin): unknown {
  const invalid = (expected: string): Fault =>
    new Fault('options/invalid', `--${spec.flag} (from ${origin}) must be ${expected}, not "${text}"`)
  // Without the space before the unit, so that the bound is itself a valid value.
  const bound = (value: number): string =>
    spec.type === 'horizon' ? String(value) : formatValue(spec, value).replace(' ', '')
  const bounded = (value: number | undefined, expected: string): number => {
    if (value === undefined || !Number.isSafeInteger(value)) throw invalid(expected)
    if (spec.min !== undefined && value < spec.min) throw invalid(`at least ${bound(spec.min)}`)
    if (spec.max !== undefined && value > spec.max) throw invalid(`at most ${bound(spec.max)}`)
    return value
  }
  const invalidUrl = (forms: string): Fault => {
    if (spec.secret !== 'url') return invalid(forms)
    // The text is not shown, because it may hold an API key.
    const advice = `use ${forms}, and percent-encode a password`
    return new Fault('options/invalid', `--${spec.flag} (from ${origin}) is not a valid URL: ${advice}`)
  }
  const checked = (item: string): string =>
    spec.address === undefined ? item : normalizeAddress(spec.address, item, invalidUrl)
  switch (spec.type) {
    case 'text':
      if (text === '') throw invalid('a non-empty string')
      return checked(text)
    case 'integer':
      return bounded(/^\d{1,15}$/.test(text) ? Number(text) : undefined, 'a whole number')
    case 'uint64': {
      const integer = parseUint64(text)
      if (integer === undefined) throw invalid('a whole number below 2^64')
      return toJsonInteger(integer)
    }
    case 'ratio':
      if (!/^\d*\.?\d+$/.test(text) || Number(text) > 1) throw invalid('a number from 0 to 1')
      return Number(text)
    case 'duration':
      return bounded(parseDuration(text), 'a duration such as 250ms, 2s or 5m')
    case 'bytes':
      return bounded(parseBytes(text), 'a size such as 900KB, 64MB or 1GB')
    case 'horizon': {
      const horizon = parseHorizon(text)
      if (horizon === undefined)
        throw invalid('a number of blocks, a duration such as 12h, a size such as 20GB, or all')
      if (horizon.kind === 'blocks') bounded(horizon.blocks, 'a number of blocks')
      return horizon
    }
    case 'choice':
      if (!spec.choices?.includes(text)) throw invalid(`one of ${spec.choices?.join(', ')}`)
      return text
    case 'list':
      return text === '' ? [] : text.split(',').map((item) => checked(item.trim()))
    case 'switch':
      if (text !== 'true' && text !== 'false') throw invalid('true or false')
      return text === 'true'
  }
}
