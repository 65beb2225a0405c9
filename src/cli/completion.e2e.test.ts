import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import test from 'node:test'
import { needs } from '#test/support/prerequisites.ts'
import { registry } from './commands.ts'
import { completionScript } from './completion.ts'

/** For each shell, a program that loads the script from stdin and prints the completions of a line. */
const DRIVERS = {
  bash: (words: string[]) =>
    `eval "$(cat)"; COMP_WORDS=(${quoted(words)}); COMP_CWORD=${words.length - 1}; _drover; printf '%s\\n' "\${COMPREPLY[@]}"`,
  // compadd works only inside zsh's line editor, so the driver replaces it.
  zsh: (words: string[]) =>
    `compdef() {}; _files() {}; compadd() { shift; print -l -- \${(M)@:#$PREFIX*} }; eval "$(cat)"; words=(${quoted(words)}); CURRENT=$#words; PREFIX=$words[-1]; _drover`,
  fish: (words: string[]) => `cat | source; complete -C '${words.join(' ')}' | cut -f1`,
}
const quoted = (words: string[]): string => words.map((word) => `'${word}'`).join(' ')

for (const [shell, driver] of Object.entries(DRIVERS)) {
  test(`${shell} completes commands, subcommands, flags and choices`, needs('shells'), async () => {
    const input = await completionScript(shell, registry)
    for (const [line, expected] of [
      ['drover repl', ['replica']],
      ['drover help gat', ['gateway']],
      ['drover snapshot re', ['restore', 'retain']],
      ['drover replica --id r1 --rpc-', ['--rpc-evm-timeout', '--rpc-gas-cap', '--rpc-threads']],
      ['drover feed serve --retention-', ['--retention-size', '--retention-time']],
      ['drover gateway --log-format ', ['auto', 'json', 'text']],
    ] as const) {
      const { stdout, stderr } = spawnSync(shell, ['-c', driver(line.split(' '))], {
        input,
        encoding: 'utf8',
      })
      assert.deepEqual([stdout.trim().split('\n').toSorted(), stderr], [expected, ''], line)
    }
  })
}

test('completionScript rejects an unknown shell', async () => {
  await assert.rejects(completionScript('csh', registry), { code: 'options/invalid' })
})
