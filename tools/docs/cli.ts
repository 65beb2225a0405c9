/** Renders docs/reference/cli.md: each command with the names of its options, and then one row for each option. */
import type { OptionSpec } from '#base/lib/options.ts'
import { type CommandHelp, groupOptions } from '#cli/help.ts'
import { configOption, flagUsage, machineOption, readsClusterFile } from '#service/options/flags.ts'
import { environmentName } from '#service/options/parse.ts'

export type Command = CommandHelp & { readonly summary: string }

/** An option as one command declares it. */
interface Use {
  readonly command: string
  readonly spec: OptionSpec
}

/** A text that most of an option's commands share is the general case, unless they are few enough to name. */
const NAMED_COMMANDS_MAX = 3

export function renderCli(commands: readonly Command[]): string {
  const uses = commands.flatMap((command) =>
    optionsOf(command).map((spec) => ({ command: command.name, spec })),
  )
  const rows = [...Map.groupBy(uses, ({ spec }) => spec.flag)]
    .toSorted(([a], [b]) => (a < b ? -1 : 1))
    .map(([flag, own]) => optionRow(flag, own))
  return `# Commands and options

This page lists [the commands](#commands), and then describes each of [their options](#options) once. It is generated from the
option tables by \`node tools/docs.ts\`. \`drover help COMMAND\` shows a command's most common options, and
\`drover COMMAND --help-all\` shows all of them.

An option takes its value from the first of these sources that has one, even if a usage line shows it as required:

1. The flag. For a list, separate the values with commas or repeat the flag. \`--no-NAME\` disables a boolean option.
2. The environment variable. A boolean is \`true\` or \`false\`.
3. The [cluster file](cluster-file.md) (\`--config FILE\` or \`DROVER_CONFIG\`), for this machine (\`--machine\`).
4. The default.

Commands can share an environment, because each ignores the options of the others. A name that
no command recognises is an error. \`drover config show COMMAND\` prints each effective value and its source.

## Commands

${commands.map(commandSection).join('\n\n')}

## Options

Where commands differ, a text that follows their names in bold applies only to them.

| Flag | Variable | Default | Description |
|---|---|---|---|
${rows.join('\n')}
`
}

/** Returns an option's default and description as table cells. A default that ends the help moves to its own cell. */
export function cellsOf({ help, default: value, required }: OptionSpec): { value: string; help: string } {
  const [, text = help, described = ''] = /^(.*) \(default: (.*)\)$/.exec(help) ?? []
  if (value) return { value: `\`${value}\``, help: prose(help) }
  return { value: required ? 'required' : prose(described), help: prose(required ? help : text) }
}

function optionsOf({ name, options }: Command): readonly OptionSpec[] {
  return [...Object.values(options), ...(readsClusterFile(name) ? [configOption, machineOption] : [])]
}

function commandSection(command: Command): string {
  const { name, summary, description, operands = '', examples } = command
  const specs = optionsOf(command)
  const required = specs.filter((spec) => spec.required).map(flagUsage)
  const usage = ['drover', name, ...required, '[options]', operands].join(' ').trimEnd()
  const groups = [...groupOptions(specs)].map(
    ([heading, members]) => `**${heading}:** ${members.map(({ flag }) => `\`--${flag}\``).join(', ')}.`,
  )
  return [
    `### drover ${name}`,
    `Usage: \`${usage}\``,
    `${summary}. ${sentence(description)}`,
    ['```sh', ...examples, '```'].join('\n'),
    groups.join('\n'),
  ].join('\n\n')
}

function optionRow(flag: string, uses: readonly Use[]): string {
  const usage = variantsOf(uses, flagUsage).at(-1)?.text ?? ''
  const value = byCommand(uses, (spec) => cellsOf(spec).value)
  const help = byCommand(uses, (spec) => {
    const own = flagUsage(spec)
    const takes = own === usage ? '' : `. Takes \`${own.slice(`--${flag} `.length)}\``
    return cellsOf(spec).help + takes.replaceAll('|', '\\|')
  })
  return `| \`${usage.replaceAll('|', '\\|')}\` | \`${environmentName(flag)}\` | ${value} | ${help} |`
}

/** Returns the text that all commands share, or else the general case followed by the exceptions. */
function byCommand(uses: readonly Use[], textOf: (spec: OptionSpec) => string): string {
  const variants = variantsOf(uses, textOf)
  if (variants.length === 1) return variants[0]?.text ?? ''
  const general = variants.find(
    ({ commands }) => commands.length > Math.max(NAMED_COMMANDS_MAX, uses.length / 2),
  )
  const named = variants
    .filter((variant) => variant !== general)
    .map(({ commands, text }) => `**${commands.join(', ')}:** ${text || 'none'}`)
  return [general?.text, ...named].filter(Boolean).join('. ')
}

/** Groups the commands by their text, with the most common text last. */
function variantsOf(
  uses: readonly Use[],
  textOf: (spec: OptionSpec) => string,
): readonly { readonly text: string; readonly commands: readonly string[] }[] {
  return [...Map.groupBy(uses, ({ spec }) => textOf(spec))]
    .map(([text, own]) => ({ text, commands: own.map(({ command }) => command) }))
    .toSorted((a, b) => a.commands.length - b.commands.length)
}

function sentence(text: string): string {
  return text.endsWith('.') ? text : `${text}.`
}

/** Escapes plain text for a table cell. Two patterns such as `debug_*` would otherwise enclose italics. */
function prose(text: string): string {
  return text.replaceAll(/[|*]/g, '\\$&').replaceAll('<', '&lt;')
}
