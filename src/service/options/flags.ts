/**
 * Adapts Drover's option tables, which declare each command's flags, to the `commander` package, which splits
 * the command line into flags and operands.
 */
import { Command, CommanderError, Option } from 'commander'
import { Fault } from '#base/lib/fault.ts'
import type { OptionSpec, OptionTable } from '#base/lib/options.ts'

/** The placeholder that the help shows for the value of each type of option, unless the option has its own. */
const PLACEHOLDERS: Record<OptionSpec['type'], string> = {
  text: 'text',
  integer: 'n',
  duration: 'duration',
  bytes: 'size',
  horizon: 'limit',
  choice: 'choice',
  list: 'item,...',
  switch: '',
}

/** A command that reads the cluster file accepts this option in addition to those of its table. */
export const configOption = {
  flag: 'config',
  type: 'text',
  value: 'file',
  help: 'Read options from this cluster file (docs/reference/cluster-file.md)',
} as const satisfies OptionSpec

/** Accepted wherever `--config` is. */
export const machineOption = {
  flag: 'machine',
  type: 'text',
  value: 'name',
  help: "This machine's name in the cluster file (default: found by its host name or an address)",
} as const satisfies OptionSpec

export interface CommandLine {
  /** The unvalidated text of each flag that is present, by flag name. A switch is `true` or `false`. */
  readonly flags: Readonly<Record<string, string | undefined>>
  readonly operands: readonly string[]
}

/** Returns the flag with its placeholder, such as `--datadir <dir>`. */
export function flagUsage({ flag, type, value, choices }: OptionSpec): string {
  return type === 'switch' ? `--${flag}` : `--${flag} <${value ?? choices?.join('|') ?? PLACEHOLDERS[type]}>`
}

/**
 * Parses the arguments that follow a command's name. A list may repeat its flag, and `--no-x` turns off a switch.
 * @throws Fault options/unknown, options/invalid
 */
export function parseCommandLine(table: OptionTable, args: readonly string[]): CommandLine {
  const specs: OptionSpec[] = [...Object.values(table), configOption, machineOption]
  const parser = createParser('drover').option('--help-all')
  const attributes = specs.map((spec) => [spec.flag, addOption(parser, spec)] as const)

  return withFaults(() => {
    const { operands, unknown } = parser.parseOptions([...args])

    // Report only the name of an unknown flag. Commander would quote all of `--flag=value`, which may hold a secret.
    const [unknownFlag] = unknown[0]?.split('=') ?? []
    if (unknownFlag !== undefined) rejectUnknownFlag(unknownFlag, specs, parser)

    const flags = attributes.map(([flag, attribute]) => [flag, parser.getOptionValue(attribute)?.toString()])
    return { flags: Object.fromEntries(flags), operands }
  })
}

/** Throws the most helpful error for a flag that commander has not accepted. */
function rejectUnknownFlag(name: string, specs: readonly OptionSpec[], parser: Command): never {
  // Commander treats a switch with a value, as in `--trie=true`, as unknown.
  if (specs.some(({ flag }) => name === `--${flag}`))
    throw new Fault('options/invalid', `${name} takes no value: use ${name} or --no-${name.slice(2)}`)

  const canEmbedMember = specs.some(({ flag }) => flag === 'control-datadir')
  if (canEmbedMember && /^--control-(id|initial-cluster)$/.test(name))
    throw new Fault(
      'options/unknown',
      `${name} is only for drover control serve: an embedded member needs only --control-datadir, and the gateways' addresses in --control`,
    )

  parser.parse([name], { from: 'user' }) // throws, and suggests a similar flag
  throw new Fault('options/unknown', `unknown option '${name}'`)
}

/** Returns true if a command reads the cluster file, as all do except those that write it. */
export function readsClusterFile(command: string): boolean {
  return !['init', 'dev'].includes(command)
}

/**
 * Returns true if a command reads /etc/drover/drover.yaml when `--config` is not set. The commands that
 * operate the cluster do. A command that starts a role does not, so that it never joins that cluster by
 * accident.
 */
export function readsDefaultFile(command: string): boolean {
  const startsMember = ['master', 'replica', 'gateway', 'dashboard', 'feed serve', 'control serve'].includes(
    command,
  )
  return readsClusterFile(command) && !startsMember && !['config show', 'completion'].includes(command)
}

/** Adds an option to the parser, and returns the name under which commander stores its value. */
function addOption(parser: Command, spec: OptionSpec): string {
  const option = new Option(flagUsage(spec))
  parser.addOption(option)

  if (spec.type === 'switch') {
    parser.addOption(new Option(`--no-${spec.flag}`).hideHelp())
  } else {
    option.argParser((value, previous: string | undefined) => {
      if (previous === undefined) return value
      if (spec.type === 'list') return `${previous},${value}`
      throw new Fault('options/invalid', `--${spec.flag} is specified twice`)
    })
  }

  return option.attributeName()
}

/** Creates a commander command that throws instead of printing an error and exiting. Use it inside `withFaults`. */
export function createParser(name: string): Command {
  return new Command(name).exitOverride().configureOutput({ outputError() {} })
}

/** Runs `parse`, and converts commander's errors. @throws Fault options/unknown, options/invalid */
export function withFaults<T>(parse: () => T): T {
  try {
    return parse()
  } catch (error) {
    if (!(error instanceof CommanderError)) throw error

    // Commander's message is "error: PROBLEM", optionally followed by a line such as "(Did you mean
    // --port?)".
    const [problem, suggestion] = error.message.replace(/^error: /, '').split('\n')
    const hint = suggestion?.replace(/^\(D(.*)\)$/, 'd$1') ?? 'see --help'
    if (error.code.startsWith('commander.unknown')) throw new Fault('options/unknown', `${problem}; ${hint}`)
    throw new Fault('options/invalid', `${problem}; ${hint}`)
  }
}
