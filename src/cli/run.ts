/** `drover`: finds the command, runs it, and says in one clear line what went wrong. Exit codes: 0 done, 1 failed, 2 wrong options, 75 try again later. */
import { flushCompileCache } from 'node:module'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import type { Command } from './shared/command.ts'
import { renderHelp } from './shared/options/help.ts'
import { nearestCommand } from './shared/options/nearest.ts'
import { dieOf, endSoon, endWithReader } from './shared/end.ts'
import { ownRelease } from './shared/release.ts'
import { Logged } from './shared/service.ts'

const NAME_WIDTH = 27

const HELP_WORDS: readonly (string | undefined)[] = ['help', '--help', '-h']

/** @param group the first word of the commands to list, for example `feed`. Undefined: all commands */
function overview(commands: readonly Command[], group?: string): string {
  const listed = commands.filter(({ name }) => group === undefined || name.startsWith(`${group} `))
  const lines = listed.map(({ name, summary }) => `  ${`drover ${name}`.padEnd(NAME_WIDTH)}${summary}\n`)
  return `drover: read replicas for EVM nodes

${lines.join('')}
  drover COMMAND --help      options of a command
  drover --version           the release
`
}

async function main(words: readonly string[]): Promise<void> {
  if (words[0] === '--version') return void process.stdout.write(`drover ${ownRelease()}\n`)
  // The code of all commands takes 50 MB, and a member of the control store must live in 128 MB.
  if (startsWith(words, ['control', 'serve'])) {
    try {
      const { controlServeCommand } = await import('./control/serve.ts')
      // With a client's command, whose variables are often set beside a member's.
      const { keyCommands } = await import('./control/keys.ts')
      return await runAmong([controlServeCommand, ...keyCommands], words)
    } catch (thrown) {
      // A shared environment or config file may hold options of other commands.
      if (faultCode(thrown) !== 'options/unknown') throw thrown
    }
  }
  await runAmong((await import('./commands.ts')).commands, words)
}

async function runAmong(commands: readonly Command[], words: readonly string[]): Promise<void> {
  // Node would write the cache at the exit. At a first start, each child and thread would then compile everything again.
  flushCompileCache()
  const command = commands.find(({ name }) => startsWith(words, name.split(' ')))
  if (command === undefined) {
    const [first, second] = words
    if (first === undefined || HELP_WORDS.includes(first)) {
      process.stdout.write(overview(commands))
      return
    }
    const isGroup = commands.some(({ name }) => name.startsWith(`${first} `))
    if (isGroup && (second === undefined || HELP_WORDS.includes(second))) {
      process.stdout.write(overview(commands, first))
      return
    }
    const close = nearestCommand(
      words,
      commands.map(({ name }) => name),
    )
    const hint = close === undefined ? '' : `; did you mean "drover ${close}"?`
    const typed = isGroup ? `${first} ${second}` : first
    throw new Fault('options/unknown', `there is no command "${typed}"${hint} (drover --help lists them)`)
  }
  const args = words.slice(command.name.split(' ').length)
  const own = args.slice(0, args.includes('--') ? args.indexOf('--') : args.length)
  if (own.includes('--help') || own.includes('-h')) {
    process.stdout.write(renderHelp(command))
    return
  }
  await command.run(args, [
    ...new Set(commands.flatMap(({ options }) => Object.values(options).map((spec) => spec.flag))),
  ])
}

function startsWith(words: readonly string[], prefix: readonly string[]): boolean {
  return prefix.every((word, i) => words[i] === word)
}

function exitCodeOf({ code }: Fault): number {
  return code.startsWith('options/') ? 2 : code === 'maintain/refused' ? 75 : 1
}

/** Ends this process if its parent (bin/drover.mjs) is killed. Services have their own graceful shutdown. */
function endWithParent(): void {
  if (process.listenerCount('disconnect') === 0) dieOf('SIGTERM')
}

endWithReader()
if (process.connected) process.once('disconnect', endWithParent)
try {
  await main(process.argv.slice(2))
} catch (thrown) {
  const failure = thrown instanceof Logged ? thrown.cause : thrown
  const known = failure instanceof Fault
  if (failure === thrown)
    process.stderr.write(
      known
        ? `drover: ${failure.message} [${failure.code}]\n`
        : `drover: ${(failure as Error).stack ?? messageOf(failure)}\n`,
    )
  process.exitCode = known ? exitCodeOf(failure) : 1
} finally {
  endSoon()
}
