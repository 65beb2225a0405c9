/** `drover completion`: generates shell completion scripts from the command registry and the option tables. */
import { Fault } from '#base/lib/fault.ts'
import type { OptionSpec } from '#base/lib/options.ts'
import { createProgram } from './program.ts'
import { type Command, loadCommands, type Registry } from './command.ts'
import { configOption, machineOption, parseCommandLine } from '#service/options/flags.ts'

/** The completions that may follow one command or group of commands. */
interface Context {
  /** `drover`, `drover feed` or `drover feed serve`. */
  readonly path: string
  readonly subcommands: readonly (readonly [name: string, summary: string])[]
  readonly options: readonly OptionSpec[]
}

const HELP_OPTIONS: readonly OptionSpec[] = [
  { flag: 'help', type: 'switch', help: 'Show the most common options' },
  { flag: 'help-all', type: 'switch', help: 'Show all options' },
]

const GENERATORS = new Map([
  ['bash', bashScript],
  ['zsh', zshScript],
  ['fish', fishScript],
])

export const completionCommand: Command = {
  name: 'completion',
  description:
    "Completes commands, flags and enumerated values. Add one of these lines to your shell's startup file.",
  operands: '<bash|zsh|fish>',
  examples: [
    'eval "$(drover completion bash)"',
    'source <(drover completion zsh)',
    'drover completion fish | source',
  ],
  options: {},
  async run(args, registry) {
    const { operands } = parseCommandLine({}, args)
    process.stdout.write(await completionScript(operands.join(' '), registry))
  },
}

/** Generates the completion script for `shell`. @throws Fault options/invalid */
export async function completionScript(shell: string, registry: Registry): Promise<string> {
  const generate = GENERATORS.get(shell)
  if (generate === undefined) throw new Fault('options/invalid', 'usage: drover completion bash|zsh|fish')

  const commands = await loadCommands(registry)

  /** Returns the contexts of a command and of all its subcommands. */
  const contextsOf = (node: ReturnType<typeof createProgram>, path: string): Context[] => {
    const command = commands.find(({ name }) => `drover ${name}` === path)
    const own = command === undefined ? [] : [...Object.values(command.options), configOption, machineOption]
    const subcommands = node.commands.map((child) => [child.name(), child.description()] as const)
    return [
      { path, subcommands, options: [...own, ...HELP_OPTIONS] },
      ...node.commands.flatMap((child) => contextsOf(child, `${path} ${child.name()}`)),
    ]
  }

  return generate(contextsOf(createProgram(registry), 'drover'))
}

function bashScript(contexts: readonly Context[]): string {
  return `${candidatesFunction(contexts)}
_drover() {
  local current=\${COMP_WORDS[COMP_CWORD]} candidates
  _drover_candidates "$current" "\${COMP_WORDS[@]:1:COMP_CWORD-1}"
  COMPREPLY=($(compgen -W "$candidates" -- "$current"))
}
complete -o default -F _drover drover
`
}

function zshScript(contexts: readonly Context[]): string {
  return `${candidatesFunction(contexts)}
_drover() {
  local candidates
  _drover_candidates "$PREFIX" "\${(@)words[2,CURRENT-1]}"
  if [[ -n $candidates ]]; then compadd -- \${=candidates}; else _files; fi
}
(( $+functions[compdef] )) || { autoload -Uz compinit && compinit }
compdef _drover drover
`
}

/**
 * Returns a function for bash and zsh that takes the current word and those before it, and sets `candidates`. Where
 * it leaves that empty, the shell completes file names.
 */
function candidatesFunction(contexts: readonly Context[]): string {
  const cases = contexts.map(({ path, subcommands, options }) => {
    const choices = options
      .filter((spec) => spec.choices !== undefined)
      .map((spec) => `        --${spec.flag}) candidates='${spec.choices?.join(' ')}'; return ;;\n`)
    const completeValue =
      choices.length === 0 ? '' : `      case $previous in\n${choices.join('')}      esac\n`

    return `    '${path}')
${completeValue}      candidates='${subcommands.map(([name]) => name).join(' ')}'
      flags='${options.map(({ flag }) => `--${flag}`).join(' ')}' ;;`
  })

  return `_drover_candidates() {
  local current=$1 context=drover previous= word= flags=
  shift
  for previous in "$@"; do :; done
  for word in "$@"; do
    case "$context $word" in
      'drover help') ;;
      ${contexts.map(({ path }) => `'${path}'`).join('|')}) context="$context $word" ;;
      *) break ;;
    esac
  done
  case $context in
${cases.join('\n')}
  esac
  case $current in -*) candidates=$flags ;; esac
}`
}

function fishScript(contexts: readonly Context[]): string {
  const quote = (text: string): string => `'${text.replaceAll(/['\\]/g, '\\$&')}'`
  /** Returns the arguments of fish's `complete` that describe an option's value. */
  const value = ({ type, choices }: OptionSpec): string => {
    if (type === 'switch') return ''
    return choices === undefined ? ' -r' : ` -x -a ${quote(choices.join(' '))}`
  }

  const lines = contexts.flatMap(({ path, subcommands, options }) => {
    const complete = `complete -c drover -n '__drover_is "${path}"'`
    return [
      ...subcommands.map(([name, summary]) => `${complete} -f -a ${name} -d ${quote(summary)}`),
      ...options.map((spec) => `${complete} -l ${spec.flag}${value(spec)} -d ${quote(spec.help)}`),
    ]
  })

  return `function __drover_is
  set -l context drover
  for word in (commandline -opc)[2..]
    test "$context $word" = 'drover help'; and continue
    contains -- "$context $word" ${contexts.map(({ path }) => quote(path)).join(' ')}; or break
    set context "$context $word"
  end
  test $context = $argv[1]
end
${lines.join('\n')}
`
}
