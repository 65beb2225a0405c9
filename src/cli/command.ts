/** A subcommand of `drover`: its help, its option table, and the function that runs it. */
import { existsSync } from 'node:fs'
import type { Invocation } from '#service/cluster-file/machine.ts'
import { parseCommandLine, readsDefaultFile } from '#service/options/flags.ts'
import type { CommandHelp } from './help.ts'
import { nearest } from '#base/lib/nearest.ts'
import {
  type Environment,
  environmentName,
  type Origin,
  type ParsedOptions,
  parseOptions,
  type OptionSources,
} from '#service/options/parse.ts'
import { Fault } from '#base/lib/fault.ts'
import type { LimitTable } from '#base/lib/limit.ts'
import { redactArgument } from '#base/lib/url-format.ts'
import type { OptionTable } from '#base/lib/options.ts'
import { setMapSize } from '#base/io/node/memory/address-space.ts'
import { checkAddresses } from '#service/options/check-addresses.ts'
import { loggerFor } from '#service/runtime/output/logging.ts'
import { requireOwner } from '#service/runtime/datadir/owner.ts'

export const DEFAULT_CLUSTER_FILE = '/etc/drover/drover.yaml'

export interface Command extends CommandHelp {
  /** Fixed limits, which are not options. */
  readonly limits?: LimitTable
  /** Runs the command with the arguments that follow its name. */
  run(args: readonly string[], registry: Registry): Promise<void>
}

/** What is known about a command before its code is loaded. */
export interface CommandEntry {
  /** One word, or a group and a subcommand: `feed serve`. */
  readonly name: string
  readonly summary: string
  load(): Promise<Command>
}

export type Registry = readonly CommandEntry[]

/** The commands that write to a role's data directory, and so must not leave files there that only root can change. */
const WRITES_FOR_A_ROLE = ['check', 'state import', 'snapshot create', 'snapshot restore', 'snapshot retain']

/** Defines a command whose `run` receives typed values for its option table. */
export function defineCommand<const T extends OptionTable>(
  definition: CommandHelp & {
    readonly options: T
    readonly limits?: LimitTable
    run(
      parsed: Invocation<T>,
      given: { readonly args: readonly string[]; readonly registry: Registry },
    ): Promise<void>
  },
): Command {
  return {
    ...definition,
    run: async (args, registry) =>
      definition.run(await invoke(definition, args, registry), { args, registry }),
  }
}

/** Parses and checks a command's options, and applies those that concern the whole process. @throws Fault options/* */
export async function invoke<const T extends OptionTable>(
  command: Pick<CommandHelp, 'name' | 'operands'> & { readonly options: T },
  args: readonly string[],
  registry: Registry,
): Promise<Invocation<T>> {
  const sources = await readSources(command, { args }, registry)
  const parsed = { ...parseOptions<OptionTable>(command.options, sources), cluster: sources.cluster }

  const settings = { logLevel: 'warn', logFormat: 'auto', ...parsed.values }
  await checkAddresses(command.options, parsed, loggerFor(command.name, settings))

  if (WRITES_FOR_A_ROLE.includes(command.name)) requireOwner(String(parsed.values['dataPath']))
  if (parsed.values['mapBytes'] !== undefined) setMapSize(Number(parsed.values['mapBytes']))
  return parsed as ParsedOptions<T>
}

/** Finds the command whose name begins `args`, and returns it with the remaining arguments. */
export function findCommand(
  args: readonly string[],
  registry: Registry,
): { readonly entry: CommandEntry; readonly args: readonly string[] } | undefined {
  const entry = registry.find(({ name }) => name.split(' ').every((word, i) => args[i] === word))
  return entry && { entry, args: args.slice(entry.name.split(' ').length) }
}

/** Loads every command. This takes about 50 MB, so call it only to describe all commands. */
export function loadCommands(registry: Registry): Promise<(Command & { readonly summary: string })[]> {
  return Promise.all(registry.map(async ({ summary, load }) => ({ ...(await load()), summary })))
}

/**
 * Collects a command's arguments, environment and cluster file, and rejects anything unknown in them.
 * @throws Fault options/unknown, options/invalid, options/config-file, options/machine
 */
export async function readSources(
  command: Pick<CommandHelp, 'name' | 'options' | 'operands'>,
  {
    args,
    environment = process.env,
    defaultPath = DEFAULT_CLUSTER_FILE,
  }: Pick<OptionSources, 'args'> &
    Partial<Pick<OptionSources, 'environment'>> & { readonly defaultPath?: string },
  registry: Registry,
): Promise<OptionSources & Pick<Invocation<OptionTable>, 'cluster'>> {
  const { flags, operands } = parseCommandLine(command.options, args)
  rejectExtraOperands(command, operands)
  await rejectUnknownVariables(command, environment, registry)

  // `drover init` creates the cluster file, so it never reads one.
  if (command.name === 'init') {
    if (flags['config'] === undefined) return { args, environment }
    throw new Fault('options/invalid', 'drover init writes drover.yaml into --dir, and takes no --config')
  }

  const namedPath = flags['config'] ?? environment['DROVER_CONFIG']
  const hasDefaultFile = readsDefaultFile(command.name) && existsSync(defaultPath)
  const path = namedPath ?? (hasDefaultFile ? defaultPath : undefined)
  if (path === undefined) {
    if (flags['machine'] !== undefined)
      throw new Fault('options/invalid', '--machine requires a cluster file: add --config')
    return { args, environment }
  }

  const { optionsFor } = await import('#service/cluster-file/machine.ts')
  const { findForeignAddress, withoutOverridden } = await import('#service/cluster-file/overrides.ts')
  const { openClusterFor } = await import('#service/cluster-file/accepted.ts')
  const cluster = await openClusterFor(command.name, { path, flags }, environment)
  const file = optionsFor(command.name, cluster)

  // Collect the flags and variables that override the file. Commands can share an environment, so a variable
  // counts only if this command has its option.
  const given = Object.fromEntries(
    Object.values(command.options).map(({ flag }) => [
      flag,
      flags[flag] ?? environment[environmentName(flag)],
    ]),
  )

  // Ignore the default file if the user points the command at another cluster, with an address that the file
  // does not have. The command would otherwise combine that cluster with the credentials, masters and
  // snapshots of the file's cluster, although nobody asked for that.
  const foreign =
    namedPath === undefined ? await findForeignAddress(given, file, cluster.file.machines) : undefined
  if (foreign !== undefined) {
    process.stderr.write(
      `ignoring ${path}, because --${foreign} is not in that cluster; add --config to use it\n`,
    )
    return { args, environment }
  }

  return {
    args,
    environment,
    file: withoutOverridden(file, (flag) => given[flag], command.options),
    cluster,
  }
}

/**
 * Rejects the surplus operands of a command that takes none, or only an optional ID. Any other command checks its
 * operands itself.
 *
 * @throws Fault options/unknown
 */
function rejectExtraOperands(
  command: Pick<CommandHelp, 'name' | 'operands'>,
  operands: readonly string[],
): void {
  const takesId = command.operands === '[id]'
  if (command.operands !== undefined && !takesId) return

  const extra = operands[takesId ? 1 : 0]
  if (extra !== undefined)
    throw new Fault(
      'options/unknown',
      `unexpected argument '${redactArgument(extra)}'; see drover ${command.name} --help`,
    )
}

/**
 * Rejects a `DROVER_*` variable that is not an option of any command. An option of another command is
 * accepted, because commands can share an environment.
 *
 * To keep start-up fast and small, other commands are loaded only until every variable is found, beginning
 * with those whose name has the same first word as `command`, such as the other `feed` commands.
 */
async function rejectUnknownVariables(
  command: Pick<CommandHelp, 'name' | 'options'>,
  environment: Environment,
  registry: Registry,
): Promise<void> {
  const flagsOf = ({ options }: Pick<CommandHelp, 'options'>) =>
    Object.values(options).map(({ flag }) => flag)
  const isSibling = ({ name }: CommandEntry): boolean => name.split(' ')[0] === command.name.split(' ')[0]
  const pending = [...registry.filter(isSibling), ...registry.filter((entry) => !isSibling(entry))]

  // Skip DROVER_TEST_*, DROVER_RETH and DROVER_PROXYD, which configure the test suite, and which its child
  // processes inherit.
  const variables = Object.keys(environment).filter((name) =>
    /^DROVER_(?!TEST_|RETH$|PROXYD$|CONFIG$|MACHINE$)/.test(name),
  )

  const known = flagsOf(command)
  for (;;) {
    const knownVariables = ['config', 'machine', ...known].map(environmentName)
    const name = variables.find((one) => !knownVariables.includes(one))
    if (name === undefined) return

    const next = pending.shift()
    if (next === undefined) {
      const similar = nearest(name, knownVariables)
      const hint = similar === undefined ? 'see docs/reference/cli.md' : `did you mean "${similar}"?`
      throw new Fault('options/unknown', `unknown environment variable "${name}"; ${hint}`)
    }

    known.push(...flagsOf(await next.load()))
  }
}

/**
 * Rejects any flag of `options` unless the switch that it depends on is set. `mode` is that switch's name,
 * such as `--members`. Values from the environment or the cluster file are accepted, because other commands
 * share those.
 *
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
