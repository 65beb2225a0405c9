/**
 * `node tools/native.ts`: checks the native code with rustfmt and clippy, and rebuilds each committed binary to
 * compare its bytes (docs/internals/releasing.md#the-committed-binaries). A machine repeats a check that it has
 * passed only once the inputs of that check have changed.
 *   --all   repeats every check
 */
import { hash } from 'node:crypto'
import { existsSync, globSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { sourcesOf } from './check/crate-hashes.ts'
import { readFlags } from './lib/flags.ts'
import { runClippy, runRustfmt } from './native/lint.ts'
import type { Outcome } from './native/outcome.ts'
import { rebuild } from './native/rebuild.ts'
import { BINARIES } from './release/binaries.ts'

interface Check {
  readonly name: string
  /** The files on which the outcome depends. */
  readonly inputs: readonly string[]
  readonly run: () => Outcome
}

const CACHE = join(homedir(), '.cache', 'drover-native')
/** Has an empty file for each check that has passed, named by the hash of its inputs. */
const PASSED = join(CACHE, 'passed')

const flags = readFlags('native', { all: { type: 'boolean' } })
process.chdir(join(import.meta.dirname, '..'))
process.env['CARGO_TARGET_DIR'] ??= join(CACHE, 'target')
mkdirSync(PASSED, { recursive: true })

const linted = globSync([
  'crates/{*.toml,Cargo.lock}',
  'crates/*/{Cargo.toml,src/**/*.rs}',
  'tools/native/lint.ts',
])
const checks: Check[] = [
  { name: 'rustfmt', inputs: linted, run: runRustfmt },
  { name: 'clippy', inputs: linted, run: runClippy },
  ...BINARIES.map((binary) => ({
    name: `rebuild of ${binary.name}`,
    inputs: [...sourcesOf(binary), join(binary.folder, binary.file)],
    run: () => rebuild(binary),
  })),
]

const results = checks.map((check) => ({ name: check.name, ...runUnlessPassed(check) }))
for (const { name, verdict, reason } of results) console.log(`${verdict} ${name}: ${reason}`)

const count = (wanted: Outcome['verdict']): number =>
  results.filter(({ verdict }) => verdict === wanted).length
console.log(`${count('ok')} passed, ${count('FAILED')} failed, ${count('skipped')} skipped`)
process.exitCode = count('FAILED') === 0 ? 0 : 1

function runUnlessPassed({ name, inputs, run }: Check): Outcome {
  const files = inputs.toSorted().map((path) => `${path} ${hash('sha256', readFileSync(path))}`)
  const record = join(PASSED, hash('sha256', [name, ...files].join('\n')))
  if (!flags.all && existsSync(record)) return { verdict: 'ok', reason: 'unchanged since it passed' }

  const outcome = run()
  if (outcome.verdict === 'ok') writeFileSync(record, '')
  return outcome
}
