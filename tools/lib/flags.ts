/**
 * Command-line parsing for the development tools. On an unknown or invalid flag, the tool exits with an error
 * that shows its usage.
 */
import { parseArgs, type ParseArgsConfig, type ParseArgsOptionsConfig } from 'node:util'
import { messageOf } from '#base/lib/fault.ts'

/** `--flag value` pairs by name. */
export type Flags = Readonly<Record<string, string | boolean | undefined>>

/**
 * Parses a tool's flags. Exits with code 2 on an error, or with 0 after printing `--help`.
 *
 * @param tool the name in `npm run TOOL --`
 */
export function readFlags<const O extends ParseArgsOptionsConfig>(
  tool: string,
  options: O,
  args: readonly string[] = process.argv.slice(2),
): ReturnType<typeof parseArgs<{ options: O }>>['values'] {
  return parseOrExit(tool, { options, args }).values
}

/** Like `readFlags`, for a tool that also takes names, as in `npm run TOOL -- NAME…`. */
export function readNamesAndFlags<const O extends ParseArgsOptionsConfig>(tool: string, options: O) {
  const { positionals, values } = parseOrExit(tool, {
    options,
    args: process.argv.slice(2),
    allowPositionals: true,
  })
  return { names: positionals, flags: values }
}

function parseOrExit<const C extends ParseArgsConfig>(
  tool: string,
  config: C,
): ReturnType<typeof parseArgs<C>> {
  if (config.args?.includes('--help')) {
    console.log(usageOf(tool, config))
    process.exit(0)
  }
  try {
    return parseArgs(config)
  } catch (error) {
    return exitWithError(tool, `${messageOf(error).split('. ')[0]}\n${usageOf(tool, config)}`)
  }
}

/**
 * Parses the flags of a subcommand, as in `npm run TOOL -- NAME`. `names` take a value, and `switches` do
 * not.
 */
export function readSubcommandFlags<const S extends string>(
  tool: string,
  { names, switches }: { readonly names: readonly string[]; readonly switches: readonly S[] },
  args: readonly string[],
): { readonly switches: ReadonlySet<S>; readonly flags: Readonly<Record<string, string>> } {
  const options: ParseArgsOptionsConfig = Object.fromEntries([
    ...switches.map((name) => [name, { type: 'boolean' }] as const),
    ...names.map((name) => [name, { type: 'string' }] as const),
  ])
  const values = readFlags(tool, options, args) as Flags // no flag repeats, so there are no lists
  const given = names.filter((name) => values[name] !== undefined)
  return {
    switches: new Set(switches.filter((name) => values[name] === true)),
    flags: Object.fromEntries(given.map((name) => [name, String(values[name])])),
  }
}

/** Prints an error message, and exits with code 2. */
export function exitWithError(tool: string, message: string): never {
  console.error(`${tool}: ${message}`)
  process.exit(2)
}

/**
 * Reads an integer flag of at least `min`, or returns `fallback` if the flag is absent. Exits if it is
 * invalid.
 */
export function integerFlag(flags: Flags, name: string, fallback: number, min = 1): number {
  const value = numberFlag(flags, name, fallback)
  return Number.isSafeInteger(value) && value >= min
    ? value
    : exitWithError(`--${name}`, `expected an integer of at least ${min}, got ${value}`)
}

/** Reads a non-negative number, or returns `fallback` if the flag is absent. Exits if it is invalid. */
export function numberFlag(flags: Flags, name: string, fallback: number): number {
  const text = flags[name]
  if (text === undefined) return fallback
  const value = text === '' ? Number.NaN : Number(text)
  return value >= 0 ? value : exitWithError(`--${name}`, `expected a number, got ${text}`)
}

/**
 * Reads a flag that must be one of `choices`, or returns undefined if it is absent. Exits if it is invalid.
 */
export function choiceFlag<const W extends string>(
  flags: Flags,
  name: string,
  choices: readonly W[],
): W | undefined {
  const text = flags[name]
  if (text === undefined) return undefined
  const choice = choices.find((each) => each === text)
  return choice ?? exitWithError(`--${name}`, `expected one of ${choices.join(', ')}, got ${text}`)
}

function usageOf(tool: string, { options = {}, allowPositionals }: ParseArgsConfig): string {
  const flags = Object.entries(options).map(([name, { type, default: fallback }]) =>
    type === 'boolean' ? `[--${name}]` : `[--${name} ${fallback === undefined ? '…' : String(fallback)}]`,
  )
  return `usage: npm run ${tool} -- ${allowPositionals ? '[NAME…] ' : ''}${flags.join(' ')}`
}
