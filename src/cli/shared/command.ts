/** A subcommand of `drover`: its help, its option table, and the function that runs it. */
import { parseCommandLine } from '#cli/shared/options/flags.ts'
import type { CommandHelp } from '#cli/shared/options/help.ts'
import { nearest } from '#cli/shared/options/nearest.ts'
import {
  environmentName,
  type Origin,
  type ParsedOptions,
  parseOptions,
  type OptionSources,
} from '#cli/shared/options/parse.ts'
import { Fault } from '#lib/fault.ts'
import type { LimitTable } from '#lib/limit.ts'
import type { OptionTable } from '#lib/options.ts'
import { readConfigFile } from './config-file.ts'
import { checkAddresses } from './check-addresses.ts'
import { loggerFor } from './logging.ts'

export interface Command extends CommandHelp {
  /** Fixed limits, which are not options. */
  readonly limits?: LimitTable
  /** Runs the command with the arguments that follow its name. */
  run(args: readonly string[], registry: Registry): Promise<void>
  /** Returns the flags and values that the command would take from the control store. */
  stored?(sources: OptionSources): Promise<Readonly<Record<string, string>>>
}

export interface DefinedCommand extends Command {
  /** Runs the command with options that were already parsed, from its table or a superset of it. */
  start(parsed: ParsedOptions<OptionTable>): Promise<void>
}

/** What is known about a command before its code is loaded. */
export interface CommandEntry {
  /** One word, or a group and a subcommand: `feed serve`. */
  readonly name: string
  readonly summary: string
  load(): Promise<Command>
}

export type Registry = readonly CommandEntry[]

/** Defines a command whose `run` receives typed values for its option table. */
export function defineCommand<const T extends OptionTable>(
  definition: CommandHelp & {
    readonly options: T
    readonly limits?: LimitTable
    run(parsed: ParsedOptions<T>): Promise<void>
  },
): DefinedCommand {
  const start = async (parsed: ParsedOptions<OptionTable>): Promise<void> => {
    const settings = { logLevel: 'warn', logFormat: 'auto', ...parsed.values }
    await checkAddresses(definition.options, parsed, loggerFor(definition.name, settings))
    return definition.run(parsed as ParsedOptions<T>)
  }
  return {
    ...definition,
    start,
    run: async (args, registry) =>
      start(parseOptions<OptionTable>(definition.options, await readSources(definition, { args }, registry))),
  }
}

/** Finds the command whose name begins `args`, and returns it with the remaining arguments. */
export function findCommand(
  args: readonly string[],
  registry: Registry,
): { readonly entry: CommandEntry; readonly args: readonly string[] } | undefined {
  const entry = registry.find(({ name }) => name.split(' ').every((word, i) => args[i] === word))
  return entry && { entry, args: args.slice(entry.name.split(' ').length) }
}

/** Loads every command. Only commands that describe the others need this; it takes about 50 MB. */
export function loadCommands(registry: Registry): Promise<(Command & { readonly summary: string })[]> {
  return Promise.all(registry.map(async ({ summary, load }) => ({ ...(await load()), summary })))
}

/**
 * Collects a command's arguments, environment and config file, and rejects anything unknown in them.
 * @throws Fault options/unknown, options/invalid, options/config-file
 */
export async function readSources(
  command: Pick<CommandHelp, 'name' | 'options' | 'operands'>,
  {
    args,
    environment = process.env,
  }: Pick<OptionSources, 'args'> & Partial<Pick<OptionSources, 'environment'>>,
  registry: Registry,
): Promise<OptionSources> {
  const { flags, operands } = parseCommandLine(command.options, args)
  if (command.operands === undefined && operands.length > 0)
    throw new Fault(
      'options/unknown',
      `unexpected argument '${operands[0]}'; see drover ${command.name} --help`,
    )
  const path = flags['config'] ?? environment['DROVER_CONFIG']
  const sources = { args, environment, file: path === undefined ? {} : readConfigFile(path) }
  await rejectUnknownNames(command, sources, registry)
  return sources
}

/**
 * Commands can share an environment and a config file, so a name is valid if any command has it. To keep start-up
 * fast and small, other commands are loaded only until every name is found, beginning with the same group.
 */
async function rejectUnknownNames(
  command: Pick<CommandHelp, 'name' | 'options'>,
  { environment, file = {} }: OptionSources,
  registry: Registry,
): Promise<void> {
  const flagsOf = ({ options }: Pick<CommandHelp, 'options'>) =>
    Object.values(options).map(({ flag }) => flag)
  const isSibling = ({ name }: CommandEntry): boolean => name.split(' ')[0] === command.name.split(' ')[0]
  const pending = registry.toSorted((a, b) => Number(isSibling(b)) - Number(isSibling(a)))
  // DROVER_TEST_* and DROVER_RETH configure the test suite, whose child processes inherit them.
  const variables = Object.keys(environment).filter((name) => /^DROVER_(?!TEST_|RETH$|CONFIG$)/.test(name))
  const known = flagsOf(command)
  for (;;) {
    const knownVariables = ['config', ...known].map(environmentName)
    const variable = variables.find((name) => !knownVariables.includes(name))
    const key = Object.keys(file).find((name) => !known.includes(name))
    const name = variable ?? key
    if (name === undefined) return
    const next = pending.shift()
    if (next === undefined) {
      const similar = nearest(name, variable === undefined ? known : knownVariables)
      const kind = variable === undefined ? 'config file key' : 'environment variable'
      const hint = similar === undefined ? 'see docs/options.md' : `did you mean "${similar}"?`
      throw new Fault('options/unknown', `unknown ${kind} "${name}"; ${hint}`)
    }
    known.push(...flagsOf(await next.load()))
  }
}

/**
 * Rejects flags that have no effect unless the switch `mode` is set. Values from the environment or the config
 * file are accepted, because other commands share those.
 * @throws Fault options/invalid
 */
export function rejectFlagsWithout(
  mode: string,
  isSet: boolean,
  { options, origins }: { readonly options: OptionTable; readonly origins: Readonly<Record<string, Origin>> },
): void {
  const [, spec] = Object.entries(options).find(([name]) => origins[name] === 'flag') ?? []
  if (!isSet && spec !== undefined) throw new Fault('options/invalid', `--${spec.flag} requires ${mode}`)
}
