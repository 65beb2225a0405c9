/** Renders a command's help with commander: description, examples, and the options under their group headings. */
import { Command, Help, Option } from 'commander'
import { OPTION_GROUPS, type OptionSpec, type OptionTable } from '#base/lib/options.ts'
import { configOption, flagUsage, machineOption, readsClusterFile } from '#service/options/flags.ts'
import { environmentName } from '#service/options/parse.ts'

export interface CommandHelp {
  readonly name: string
  /** One paragraph that follows the summary. */
  readonly description: string
  /** The operands in the usage line, such as `<file>`. Without it, the command accepts none. */
  readonly operands?: string
  /** Complete command lines. Break long ones with a backslash. */
  readonly examples: readonly string[]
  readonly options: OptionTable
  /** The flags that `--help` shows. By default it shows all except those in `SHARED_GROUPS`. */
  readonly featured?: readonly string[]
}

const LINE_WIDTH = 80
const TERM_WIDTH_MAX = 26
/** The groups of options that most commands accept and few invocations need. Only `--help-all` shows them. */
const SHARED_GROUPS: readonly OptionSpec['group'][] = ['Security', 'Kafka', 'etcd', 'Telemetry', 'Logging']

/** Commander's layout at a fixed width, except that a long flag gets its own line instead of widening the column. */
export const helpLayout = {
  helpWidth: LINE_WIDTH,
  formatItem: (term: string, termWidth: number, description: string): string =>
    formatEntry(term, description, Math.min(termWidth, TERM_WIDTH_MAX)),
}

/** Renders the output of `--help`, or of `--help-all` if `all` is set. */
export function renderHelp(
  { name, description, operands, examples, options, featured }: CommandHelp,
  { summary, all }: { readonly summary: string; readonly all: boolean },
): string {
  const specs = Object.values(options)
  const shown = specs.filter(
    ({ flag, group }) => all || (featured?.includes(flag) ?? !SHARED_GROUPS.includes(group)),
  )

  const command = new Command(`drover ${name}`)
    .usage(`[options] ${operands ?? ''}`.trimEnd())
    .description(`${summary}.\n\n${description}\n\nExamples:\n  ${examples.join('\n  ')}`)
    .helpOption(false)
    .configureHelp(helpLayout)

  const fileOptions = [configOption, ...(all || name === 'run' ? [machineOption] : [])]
  for (const [heading, members] of groupOptions([...shown, ...(readsClusterFile(name) ? fileOptions : [])]))
    for (const spec of members)
      command.addOption(new Option(flagUsage(spec), describe(spec)).helpGroup(`${heading}:`))

  const example = shown[0]?.flag ?? configOption.flag
  const footer: string[] = []
  if (shown.length < specs.length)
    footer.push(`--help-all shows ${specs.length - shown.length} more options.`)
  footer.push(`Each option is also an environment variable: --${example} is ${environmentName(example)}.`)
  return `${command.helpInformation()}\n${wrap(footer.join('\n'))}\n`
}

/** Groups options by heading, in the order of `OPTION_GROUPS`. */
export function groupOptions(specs: readonly OptionSpec[]): Map<string, OptionSpec[]> {
  const rank = ({ group }: OptionSpec): number => (group === undefined ? -1 : OPTION_GROUPS.indexOf(group))
  return Map.groupBy(
    specs.toSorted((a, b) => rank(a) - rank(b)),
    ({ group }) => group ?? 'Options',
  )
}

/** Formats a term and its wrapped description as two columns. */
export function formatEntry(term: string, description: string, termWidth = TERM_WIDTH_MAX): string {
  const indent = `\n${' '.repeat(termWidth + 4)}`
  const text = wrap(description, LINE_WIDTH - termWidth - 4).replaceAll('\n', indent)
  return `  ${term.length > termWidth ? term + indent : term.padEnd(termWidth + 2)}${text}`
}

/** Wraps text at word boundaries. */
export function wrap(text: string, width = LINE_WIDTH): string {
  return new Help().boxWrap(text, width)
}

function describe({ help, required, default: value }: OptionSpec): string {
  if (required) return `${help} (required)`
  return value ? `${help} (default: ${value})` : help
}
