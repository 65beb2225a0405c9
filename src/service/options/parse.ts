/**
 * Resolves an option table, the declaration of a command's options, to typed values, and records the origin
 * of each. In order of precedence, the sources are flags, the environment, the cluster file and the default.
 */
import { Fault } from '#base/lib/fault.ts'
import type { OptionSpec, OptionTable, OptionValues } from '#base/lib/options.ts'
import { flagUsage, parseCommandLine } from './flags.ts'
import { formatValue } from './format.ts'
import { parseBytes, parseDuration, parseHorizon } from '#base/lib/units.ts'
import { normalizeAddress, optionsForCredentials } from './address.ts'

/** A shorter history is most likely a mistake, such as `6m` for six months. */
const HISTORY_SECONDS_MIN = 3_600

export type Origin = 'flag' | 'environment' | 'cluster file' | 'default' | 'absent'

/** Checks whether the operator has set an option. */
export function isGiven(origin: Origin): boolean {
  return origin !== 'default' && origin !== 'absent'
}

export type Environment = Readonly<Record<string, string | undefined>>

/** The value that the cluster file gives an option. */
export interface FileOption {
  readonly text: string
  /** Where the value comes from, for messages: `FILE:LINE`, or `derived from FILE`. */
  readonly source: string
  /**
   * The name of an environment variable that the value refers to, and that is not set. This is an error only
   * if the value is used.
   */
  readonly unset?: string
  /** Set if the file lacks the key, and this is the default of its section. */
  readonly isDefault?: true
}

/** Maps each flag to its value. */
export type FileOptions = Readonly<Record<string, FileOption>>

/** The raw sources from which options are resolved. */
export interface OptionSources {
  /** Arguments after the command's name. */
  readonly args: readonly string[]
  readonly environment: Environment
  /** What the cluster file gives this command. */
  readonly file?: FileOptions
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

    const inFile = sources.file === undefined ? '' : ', or in the cluster file'
    const hint = `${flagUsage(spec)} or ${environmentName(spec.flag)}${inFile}`
    throw new Fault('options/missing', `--${spec.flag} is required: set it with ${hint}`)
  }

  return parsed
}

/**
 * Parses options like `parseOptions`, but allows a required one to be missing.
 *
 * @throws Fault options/unknown, options/invalid
 */
export function resolveOptions<T extends OptionTable>(table: T, sources: OptionSources): ParsedOptions<T> {
  const { flags, operands } = parseCommandLine(table, sources.args)
  const values: Record<string, unknown> = {}
  const origins: Record<string, Origin> = {}

  for (const [name, spec] of Object.entries(table)) {
    const { text, origin } = lookUp(spec, flags[spec.flag], sources)
    origins[name] = origin

    const subject = { name: `--${spec.flag} (from ${origin})`, quotesText: true }
    if (text !== undefined) values[name] = parseValue(spec, text, subject)
    else values[name] = spec.type === 'switch' ? false : undefined
  }

  return { values: values as OptionValues<T>, origins: origins as ParsedOptions<T>['origins'], operands }
}

/** Returns an option's text from the source with the highest precedence. @throws Fault options/config-file */
function lookUp(
  spec: OptionSpec,
  flag: string | undefined,
  sources: OptionSources,
): { text: string | undefined; origin: Origin } {
  if (flag !== undefined) return { text: flag, origin: 'flag' }

  const variable = sources.environment[environmentName(spec.flag)]
  if (variable !== undefined) return { text: variable, origin: 'environment' }

  const entry = sources.file?.[spec.flag]
  if (entry?.unset !== undefined)
    throw new Fault('options/config-file', `${entry.source}: the variable ${entry.unset} is not set`)
  if (entry !== undefined) return { text: entry.text, origin: entry.isDefault ? 'default' : 'cluster file' }

  if (spec.default !== undefined) return { text: spec.default, origin: 'default' }
  return { text: undefined, origin: 'absent' }
}

/**
 * Parses the text of one option.
 *
 * @param name how an error refers to the option
 * @param quotesText whether an error may contain the text
 * @throws Fault options/invalid
 */
export function parseValue(
  spec: OptionSpec,
  text: string,
  { name, quotesText }: { readonly name: string; readonly quotesText: boolean },
): unknown {
  const invalid = (expected: string): Fault =>
    new Fault('options/invalid', `${name} must be ${expected}${quotesText ? `, not "${text}"` : ''}`)

  // Drop the space before the unit, so that the bound in a message is itself a valid value.
  const formatBound = (value: number): string =>
    spec.type === 'horizon' ? String(value) : formatValue(spec, value).replace(' ', '')
  const checkRange = (value: number | undefined, expected: string): number => {
    const isHighest = text === 'max' || (value ?? 0) > Number.MAX_SAFE_INTEGER
    if (isHighest && spec.aliases?.max !== undefined) return spec.aliases.max
    if (value === 0 && spec.aliases?.[0] !== undefined) return spec.aliases[0]

    if (value === undefined || !Number.isSafeInteger(value)) throw invalid(expected)
    if (spec.min !== undefined && value < spec.min) throw invalid(`at least ${formatBound(spec.min)}`)
    if (spec.max !== undefined && value > spec.max) throw invalid(`at most ${formatBound(spec.max)}`)
    return value
  }

  const invalidUrl = (forms: string): Fault => {
    // The text is not shown, because it may hold an API key.
    const advice = `use ${forms}, and percent-encode a password`
    return new Fault('options/invalid', `${name} is not a valid URL: ${advice}`)
  }
  const normalize = (item: string): string => {
    const proper = optionsForCredentials(spec, item)
    if (proper !== undefined)
      throw new Fault(
        'options/invalid',
        `${name} takes no user, password or query in its address. For credentials, use ${proper}`,
      )
    return spec.address === undefined ? item : normalizeAddress(spec.address, item, invalidUrl)
  }

  switch (spec.type) {
    case 'text':
      if (text === '') throw invalid('a non-empty string')
      if (spec.form?.pattern.test(text) === false)
        throw new Fault('options/invalid', `${name} must be ${spec.form.expected}`)
      // Strip the brackets from a host, so that an IPv6 address can be written as in `--listen`.
      return spec.value === 'host' ? text.replace(/^\[(.+)\]$/, '$1') : normalize(text)
    case 'integer':
      return checkRange(/^\d+$/.test(text) ? Number(text) : undefined, 'a whole number')
    case 'duration':
      if (spec.isRetention && /^\d\d? ?m$/.test(text))
        throw invalid('written in seconds, hours or days, because "m" means minutes and not months')
      return checkRange(parseDuration(text), 'a duration such as 250ms, 2s or 5m')
    case 'bytes':
      return checkRange(parseBytes(text), 'a size such as 900KB, 64MB or 1GB')
    case 'horizon': {
      // Refuse `1,5GB` and `1,500GB`, which would keep a single block.
      if (/^\d,\d/.test(text))
        throw invalid('written with a decimal point, or as a pair with a space after the comma')

      const horizon = parseHorizon(text)
      if (horizon === undefined)
        throw invalid(
          'a number of blocks, a duration such as 12h, a size such as 20GB, a pair such as 10000,20GB, or all',
        )
      if (horizon.kind === 'blocks') checkRange(horizon.blocks, 'a number of blocks')
      if (horizon.kind === 'time' && horizon.seconds < HISTORY_SECONDS_MIN)
        throw invalid('at least 1h ("m" means minutes, so six months are 180d)')
      return horizon
    }
    case 'choice': {
      if (spec.flag === 'serve' && text.startsWith('verified'))
        throw new Fault(
          'options/invalid',
          `${name} no longer accepts "verified": use all, state or index (docs/concepts/guarantees.md#levels)`,
        )
      const choice = spec.choices?.find((one) => one.toLowerCase() === text.toLowerCase())
      if (choice === undefined) throw invalid(`one of ${spec.choices?.join(', ')}`)
      return choice
    }
    case 'list':
      return text === '' ? [] : text.split(',').map((item) => normalize(item.trim()))
    case 'switch':
      // Accept the booleans of YAML 1.1, which tools such as Ansible write.
      if (!/^(true|false|yes|no|on|off)$/i.test(text)) throw invalid('true or false')
      return /^(true|yes|on)$/i.test(text)
  }
}

/** The cluster file that a process watches, and where each of its options came from. */
export interface LiveSource {
  readonly path: string
  readonly machine: string | undefined
  readonly origins: Readonly<Record<string, Origin>>
}
