/**
 * `drover config show [COMMAND]` prints the effective configuration: each option with its value and source, and each
 * limit with the effect of exceeding it. The data comes from the tables that the commands themselves use.
 */
import { ROLES } from '#service/cluster-file/layout.ts'
import { type ClusterContext, optionsFor, requireMachine } from '#service/cluster-file/machine.ts'
import { withoutOverridden } from '#service/cluster-file/overrides.ts'
import { formatEntry } from './help.ts'
import { environmentName, type Origin, resolveOptions, type OptionSources } from '#service/options/parse.ts'
import { formatColumns, formatQuantity, formatValue } from '#service/options/format.ts'
import type { LimitUnit } from '#base/lib/limit.ts'
import type { OptionSpec, OptionTable } from '#base/lib/options.ts'
import { requireCommand } from './program.ts'
import { type Command, loadCommands, readSources, type Registry } from './command.ts'

const options = {
  json: { flag: 'json', type: 'switch', help: 'Print JSON' },
} as const satisfies OptionTable

interface ShownOption {
  readonly name: string
  readonly flag: string
  readonly environment: string
  /** Durations are in milliseconds and sizes in bytes. Secrets are redacted, and an unset option is null. */
  readonly value: unknown
  /** Where the value came from, or `required` if the option is missing and the command would not start. */
  readonly origin: Origin | 'required'
  /** For a value from the cluster file: `FILE:LINE`, or `derived from FILE`. */
  readonly source?: string
  readonly text: string
}

interface ShownLimit {
  readonly name: string
  readonly value: number
  readonly unit: LimitUnit
  readonly what: string
  /** What happens when the limit is exceeded. */
  readonly over: string
  /** The flag that sets the limit, or null if the limit is fixed. */
  readonly flag: string | null
}

export interface ShownConfig {
  readonly command: string
  readonly options: readonly ShownOption[]
  readonly limits: readonly ShownLimit[]
}

export const configShowCommand: Command = {
  name: 'config show',
  description:
    'Resolves the options of the named command as it would, from flags, the environment, the cluster file and the control store. Without a name, shows all commands or, with --config, those that this machine runs.',
  operands: '[command [its options]]',
  examples: [
    'drover config show gateway --port 9000',
    'drover config show feed serve --json',
    'drover config show --config drover.yaml --machine node2',
  ],
  options,
  async run(args, registry) {
    const rest = args.filter((word) => word !== '--json')
    const isJson = rest.length < args.length

    const shown = await showCommands(rest, registry)
    process.stdout.write(
      isJson ? `${JSON.stringify({ commands: shown }, null, 2)}\n` : shown.map(render).join('\n'),
    )
  },
}

/** Resolves the command that `args` name. Without a name, resolves all commands, or this machine's processes. */
async function showCommands(args: readonly string[], registry: Registry): Promise<ShownConfig[]> {
  // Skip `--config FILE` and `--machine NAME`, which may also precede the command's name.
  let nameAt = 0
  while (/^--(config|machine)(=|$)/.test(args[nameAt] ?? '')) nameAt += args[nameAt]?.includes('=') ? 1 : 2

  if (args.length <= nameAt) {
    const { cluster, ...sources } = await readSources({ name: 'config show', options }, { args }, registry)
    const commands = await loadCommands(registry)
    if (cluster === undefined) return commands.map((command) => showConfig(command, sources))
    return showProcesses(commands, cluster, sources)
  }

  const { entry, args: own } = requireCommand(args.slice(nameAt), registry)
  const command = await entry.load()
  const sources = await readSources(command, { args: [...args.slice(0, nameAt), ...own] }, registry)
  return [showConfig(command, sources)]
}

/** Resolves each process that the cluster file assigns to this machine, or each role if it lists no machines. */
function showProcesses(
  commands: readonly Command[],
  cluster: ClusterContext,
  sources: OptionSources,
): ShownConfig[] {
  const processes =
    cluster.file.machines.length === 0
      ? ROLES.map((command) => ({ command, options: optionsFor(command, cluster) }))
      : requireMachine(cluster).processes
  const variable = (flag: string) => sources.environment[environmentName(flag)]

  return commands.flatMap((command) =>
    processes
      .filter((one) => one.command === command.name)
      .map((one) =>
        showConfig(command, {
          ...sources,
          file: withoutOverridden(one.options, variable, command.options),
        }),
      ),
  )
}

/** Resolves a command's options and limits for display. @throws Fault options/unknown, options/invalid */
export function showConfig(command: Command, sources: OptionSources): ShownConfig {
  const { values, origins } = resolveOptions(command.options, sources)
  return {
    command: command.name,
    options: Object.entries(command.options).map(([name, spec]) => ({
      ...showOption(name, spec, values[name], origins[name] as Origin),
      ...(origins[name] === 'cluster file' && { source: sources.file?.[spec.flag]?.source ?? '' }),
    })),
    limits: listLimits(command, values),
  }
}

function showOption(name: string, spec: OptionSpec, value: unknown, origin: Origin): ShownOption {
  const text = formatValue(spec, value)
  return {
    name,
    flag: `--${spec.flag}`,
    environment: environmentName(spec.flag),
    value: spec.secret !== undefined && value !== undefined ? text : (value ?? null),
    origin: spec.required && value === undefined ? 'required' : origin,
    text,
  }
}

const UNITS: Partial<Record<OptionSpec['type'], LimitUnit>> = { bytes: 'bytes', duration: 'ms' }

/**
 * Lists a command's limits: first those that options set, then the fixed ones.
 *
 * @param values the resolved values of the command's options
 */
export function listLimits(
  { options: table, limits = {} }: Command,
  values: Readonly<Record<string, unknown>>,
): readonly ShownLimit[] {
  const configurable: ShownLimit[] = []
  for (const [name, spec] of Object.entries(table)) {
    // An option is a limit if it describes what happens when its value is exceeded.
    const value = values[name] ?? spec.fallback
    if (spec.over === undefined || value === undefined) continue

    configurable.push({
      name,
      value: Number(value),
      unit: spec.unit ?? UNITS[spec.type] ?? 'requests',
      what: spec.help,
      over: spec.over,
      flag: `--${spec.flag}`,
    })
  }

  return [...configurable, ...Object.entries(limits).map(([name, limit]) => ({ name, ...limit, flag: null }))]
}

function render({ command, options: shown, limits }: ShownConfig): string {
  const rows = shown.map(({ flag, environment, text, origin, source }) => [
    `  ${flag}`,
    text === '' ? '–' : text,
    origin === 'environment' ? `environment (${environment})` : (source ?? origin),
  ])
  const limitLines = limits.map(({ what, value, unit, over, flag }) =>
    formatEntry(
      formatQuantity(value, unit),
      `${what}; if exceeded, ${over}${flag === null ? '' : ` (${flag})`}`,
    ),
  )

  return [
    `drover ${command}`,
    ...formatColumns(rows),
    ...(limitLines.length === 0 ? [] : ['', `limits of drover ${command}`, ...limitLines]),
    '',
  ].join('\n')
}
