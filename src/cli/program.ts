/** The top level of `drover`: dispatches to a command, and handles help, the version and unknown commands. */
import type { Command as Program } from 'commander'
import { flushCompileCache } from 'node:module'
import { Fault } from '#base/lib/fault.ts'
import { type CommandEntry, findCommand, type Registry } from './command.ts'
import { createParser, withFaults } from '#service/options/flags.ts'
import { helpLayout, renderHelp, wrap } from './help.ts'
import { describeCommit, ownBuild } from '#service/runtime/release.ts'

/** The commands that `drover --help` describes. It lists the others only by name. */
const SECTIONS = {
  'Get started': ['dev', 'doctor', 'compare', 'init'],
  Run: ['run', 'master', 'replica', 'gateway', 'dashboard'],
  Operate: ['status', 'drain', 'snapshot', 'key', 'config'],
}
/** The heading of the commands that are in none of the `SECTIONS`. */
const MORE = 'More:'

const GROUP_SUMMARIES: Readonly<Record<string, string>> = {
  snapshot: 'Create, list, verify and restore snapshots',
  state: 'Import the full state from a dump',
  config: 'Print the effective configuration',
  feed: 'Host, inspect and verify the feed',
  control: 'Run and manage the control store',
}

const HELP_FLAGS = ['-h', '--help', '--help-all']

/** Runs the command that `argv` names, or prints the help or the version. @throws Fault options/*, and the command's */
export async function runProgram(argv: readonly string[], registry: Registry): Promise<void> {
  const text = await helpOrVersion(argv, registry)
  if (text !== undefined) {
    process.stdout.write(text)
    return
  }

  const { entry, args } = requireCommand(argv, registry)
  const command = await entry.load()

  // Write the compile cache now. Node.js would write it only at exit, so on a first start every child process
  // and thread would compile the same modules again.
  flushCompileCache()
  await command.run(args, registry)
}

/** Returns the text that `argv` asks for, or undefined if it asks to run a command. @throws Fault options/unknown */
export async function helpOrVersion(
  argv: readonly string[],
  registry: Registry,
): Promise<string | undefined> {
  if (['version', '--version', '-V'].includes(argv[0] ?? '')) return `drover ${ownBuild(describeCommit)}\n`

  // The arguments after `--` belong to another program, or to a gateway's replica.
  const own = argv.includes('--') ? argv.slice(0, argv.indexOf('--')) : argv
  const other = argv.slice(own.length + 1)
  if (own[0] === 'gateway' && other.some((word) => HELP_FLAGS.includes(word)))
    return helpOrVersion(other, registry)
  const all = own.includes('--help-all')

  // Remove every way of asking for help: the flags, `drover help COMMAND` and `drover GROUP help`.
  const words = own.filter((word) => !HELP_FLAGS.includes(word))
  if (words[0] === 'help') words.shift()
  else if (words[1] === 'help' && Object.hasOwn(GROUP_SUMMARIES, words[0] ?? '')) words.splice(1, 1)
  const asksForHelp = words.length !== own.length

  // Without a complete command, show the overview or the commands of the group.
  const [first] = words
  if (first === undefined || first === 'version') return overview(createProgram(registry), { all })
  if (words.length === 1 && Object.hasOwn(GROUP_SUMMARIES, first)) {
    const group = createProgram(registry).commands.find((command) => command.name() === first)
    return group?.helpInformation()
  }

  if (!asksForHelp) return undefined
  const { entry } = requireCommand(words, registry)
  return renderHelp(await entry.load(), { summary: entry.summary, all })
}

/** Like `findCommand`, but rejects an unknown command and suggests a similar one. @throws Fault options/unknown */
export function requireCommand(
  argv: readonly string[],
  registry: Registry,
): { readonly entry: CommandEntry; readonly args: readonly string[] } {
  const found = findCommand(argv, registry)
  if (found !== undefined) return found

  // Let commander throw its error, which suggests a similar command. It gets only the first two words,
  // without any `=value`, because the other arguments may be secrets, or flags that commander would act on.
  const names = argv.slice(0, 2).map((word) => word.replace(/=.*/s, ''))
  withFaults(() => createProgram(registry).parse(names, { from: 'user' }))
  throw new Fault('options/unknown', `unknown command '${names.join(' ')}'; see --help`)
}

/** Builds commander's tree of command names and summaries, without loading any command. */
export function createProgram(registry: Registry): Program {
  const program = createParser('drover')
    .description('Read replicas for Ethereum nodes')
    .usage('<command> [options]')
    .helpOption(false)
    .helpCommand(false)
    .configureOutput({ writeErr() {} })
    .configureHelp({ ...helpLayout, subcommandTerm: (command) => command.name() })

  const addTopLevel = (name: string, summary: string): Program => {
    const [section] = Object.entries(SECTIONS).find(([, names]) => names.includes(name)) ?? []
    return program
      .command(name)
      .description(summary)
      .helpGroup(section === undefined ? MORE : `${section}:`)
  }

  for (const { name, summary } of registry) {
    const [first = name, second] = name.split(' ')
    const top =
      program.commands.find((command) => command.name() === first) ??
      addTopLevel(first, GROUP_SUMMARIES[first] ?? summary)
    if (second !== undefined)
      top.usage('<command> [options]').helpCommand(false).command(second).description(summary)
  }

  addTopLevel('version', 'Print the version and the commit (also -V and --version)')
  return program
}

/** Renders `drover --help`. Unless `all` is set, the less common commands are listed only by name. */
function overview(program: Program, { all }: { readonly all: boolean }): string {
  const footer = "Run 'drover help <command>' for its options."
  if (all) return `${program.helpInformation()}\n${footer}\n`

  const more = program.commands.filter((command) => command.helpGroup() === MORE)
  program.configureHelp({
    ...program.configureHelp(),
    visibleCommands: ({ commands }) => commands.filter((command) => !more.includes(command)),
  })

  const names = wrap(`${MORE} ${more.map((command) => command.name()).join(', ')}`)
  return `${program.helpInformation()}\n${names}\n\n${footer}\n--help-all describes every command.\n`
}
