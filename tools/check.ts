/** `npm run check`: runs all static checks in parallel and prints a verdict for each. */
import { spawn } from 'node:child_process'
import { enableCompileCache } from 'node:module'
import { compileCacheDir } from '#base/io/node/disk/private-temp-dir.ts'
import { checkClientNames } from './check/client-names.ts'
import { checkCrateHashes } from './check/crate-hashes.ts'
import { checkDocstrings } from './check/docstrings.ts'
import { checkFigures } from './check/figures.ts'
import { checkFolderCycles } from './check/folder-cycles.ts'
import { layoutViolations, readLayout } from './check/layout.ts'
import { brokenLinks } from './check/links.ts'
import { checkRuleSetBoundaries } from './check/rule-set-boundaries.ts'
import { unlistedPages } from './docs/site-pages.ts'
import { checkTerms } from './check/terms.ts'

interface Verdict {
  readonly name: string
  readonly ok: boolean
  readonly output: string
  readonly seconds: number
}

/**
 * The compiler is written in Go. These settings defer garbage collection until about 2 GiB, and keep freed
 * pages mapped.
 */
const ENV = { GOGC: 'off', GOMEMLIMIT: '2GiB', GODEBUG: 'madvdontneed=0', ...process.env }

const run = (name: string, command: string, args: readonly string[]): Promise<Verdict> => {
  const started = performance.now()
  const { promise, resolve } = Promise.withResolvers<Verdict>()
  const child = spawn(command, args, { stdio: ['ignore', 'pipe', 'pipe'], env: ENV })
  let output = ''
  child.stdout.on('data', (bytes: Buffer) => (output += bytes.toString()))
  child.stderr.on('data', (bytes: Buffer) => (output += bytes.toString()))
  child.on('error', (error) => (output += error.message))
  child.on('close', (code) =>
    resolve({ name, ok: code === 0, output, seconds: (performance.now() - started) / 1_000 }),
  )
  return promise
}

const runInProcess = async (name: string, check: () => Promise<readonly string[]>): Promise<Verdict> => {
  const started = performance.now()
  const problems = await check()
  const seconds = (performance.now() - started) / 1_000
  return { name, ok: problems.length === 0, output: problems.join('\n'), seconds }
}

// The linter embeds the TypeScript compiler, so one pass does both checks. It takes longest, so it starts first.
const linted = run('types, lint, import direction, cycles', 'oxlint', ['--type-aware', '--type-check'])

// The drift checks load every command, so they are imported late: from the compile cache, and while the other
// checks run.
const cache = compileCacheDir()
if (cache !== undefined) enableCompileCache(cache)
const verdicts = await Promise.all([
  run('format', 'biome', [
    'format',
    'clients',
    'examples',
    'sim',
    'src',
    'test',
    'tools',
    'web',
    'oxlint.config.ts',
  ]),
  linted,
  run('dashboard types', 'tsc', ['-p', 'web/tsconfig.json']),
  run('purity', 'tsc', ['-p', 'tsconfig.pure.json', '--singleThreaded', '--incremental']),
  run('dead code', 'knip', []),
  run('proto drift, buf breaking', process.execPath, ['tools/proto.ts', '--check']),
  runInProcess('deploy drift', async () => (await import('./deploy.ts')).checkDeploy()),
  runInProcess('crate hashes', async () => checkCrateHashes()),
  runInProcess('docs drift', async () => (await import('./docs.ts')).checkGeneratedDocs()),
  runInProcess('links', async () => [...brokenLinks(), ...unlistedPages()]),
  runInProcess('docs budgets', async () => checkFigures()),
  runInProcess('layout', async () => layoutViolations(readLayout())),
  runInProcess('folder cycles', async () => checkFolderCycles()),
  runInProcess('rule sets', async () => checkRuleSetBoundaries()),
  runInProcess('client names', async () => checkClientNames()),
  runInProcess('retry reasons', async () => (await import('./check/retry-sources.ts')).checkRetrySources()),
  runInProcess('docstrings', async () => checkDocstrings()),
  runInProcess('terms', async () => checkTerms()),
])

for (const { name, ok, output, seconds } of verdicts) {
  console.log(`${ok ? 'ok  ' : 'FAIL'} ${name} (${seconds.toFixed(1)} s)`)
  if (!ok) console.log(output.trimEnd().replaceAll(/^/gm, '     '))
}
process.exitCode = verdicts.every((verdict) => verdict.ok) ? 0 : 1
