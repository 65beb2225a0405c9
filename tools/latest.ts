/**
 * `npm run test:latest`: tests Drover with the newest geth, anvil, viem and ethers that the registries have
 * (docs/internals/testing.md). It needs Go.
 *
 * Everything is installed into .latest/, and the tests run in a copy of the sources inside it. Node resolves a
 * package from the nearest node_modules, so the copy finds the newest three packages there, and all others in the
 * checkout. The pinned versions, the lock file and .peers/ stay as they are.
 */
import { spawnSync } from 'node:child_process'
import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { GETH_PACKAGE, GETH_VERSION, gethVersionOf, OLD_GETH_VERSION } from '#test/support/geth-version.ts'
import { readFlags } from './lib/flags.ts'

const ROOT = join(import.meta.dirname, '..')
const LATEST = join(ROOT, '.latest')
const COPY = join(LATEST, 'drover')
const GETH = join(LATEST, 'bin', 'geth')
const OLD_GETH = join(LATEST, 'old', 'geth')
const PACKAGES = {
  anvil: `@foundry-rs/anvil-${process.platform}-${process.arch === 'x64' ? 'amd64' : process.arch}`,
  viem: 'viem',
  ethers: 'ethers',
}

type Program = 'geth' | keyof typeof PACKAGES

interface Check {
  /** The programs that a failure points to. */
  readonly programs: readonly Program[]
  readonly what: string
  readonly command: readonly [string, ...string[]]
}

const tests = (...files: readonly string[]): Check['command'] => [process.execPath, 'tools/test.ts', ...files]
/** Unlike Drover's own sources, the transports are compiled by their users, with the libraries that they have. */
const typeCheck = (file: string): Check['command'] => [
  'tsc',
  ...'--ignoreConfig --noEmit --strict --skipLibCheck --allowImportingTsExtensions --module nodenext'.split(
    ' ',
  ),
  file,
]

/** The nodes come first, because the checks of the libraries run on them. */
const CHECKS: readonly Check[] = [
  {
    programs: ['geth'],
    what: 'the configs of public networks',
    command: tests('test/e2e/geth/presets.e2e.test.ts'),
  },
  { programs: ['geth'], what: 'an attached cluster', command: tests('test/e2e/geth/attached.e2e.test.ts') },
  {
    programs: ['geth'],
    what: 'state sync',
    command: tests('test/e2e/geth/state-sync.e2e.test.ts'),
  },
  {
    programs: ['geth'],
    what: 'the differential test',
    command: tests('test/e2e/geth/differential.e2e.test.ts'),
  },
  {
    programs: ['geth'],
    what: `an upgrade from ${OLD_GETH_VERSION} under a running cluster`,
    command: tests('test/e2e/chains/geth-upgrade.e2e.test.ts'),
  },
  {
    programs: ['geth'],
    what: 'forks that Drover does not know',
    command: tests('test/e2e/chains/across-forks.e2e.test.ts'),
  },
  { programs: ['anvil'], what: 'an attached cluster', command: tests('test/e2e/cli/dev-node.e2e.test.ts') },
  { programs: ['anvil'], what: 'the chain of drover dev', command: tests('test/smoke/dev.test.ts') },
  { programs: ['viem'], what: 'the types of the transport', command: typeCheck('clients/viem.ts') },
  { programs: ['ethers'], what: 'the types of the provider', command: typeCheck('clients/ethers.ts') },
  {
    programs: ['viem', 'ethers'],
    what: 'calls and events on anvil',
    command: tests('test/e2e/clients/viem-ethers.e2e.test.ts'),
  },
  {
    programs: ['viem', 'ethers'],
    what: 'resumed subscriptions on geth',
    command: tests('test/e2e/clients/resuming.e2e.test.ts'),
  },
]

readFlags('test:latest', {})
install()
const newest = { ...packageVersions(LATEST), geth: gethVersionOf(GETH) }
const pinned = { ...packageVersions(ROOT), geth: GETH_VERSION }
for (const program of Object.keys(newest) as Program[])
  console.log(`${program} ${newest[program]} (pinned: ${pinned[program]})`)

copySources()
const verdicts = CHECKS.map(({ programs, what, command }) => {
  const name = `${programs.map((program) => `${program} ${newest[program]}`).join(' and ')}: ${what}`
  console.log(`\n=== ${name}`)
  return {
    name,
    isPassed: run(command, COPY, { GETH, OLD_GETH, DROVER_TEST_REQUIRE: 'geth,old-geth,anvil' }),
  }
})
console.log()
for (const { name, isPassed } of verdicts) console.log(`${isPassed ? 'ok  ' : 'FAIL'} ${name}`)
process.exitCode = verdicts.every(({ isPassed }) => isPassed) ? 0 : 1

function install(): void {
  rmSync(LATEST, { recursive: true, force: true })
  mkdirSync(LATEST)
  for (const [version, path] of Object.entries({ latest: GETH, [`v${OLD_GETH_VERSION}`]: OLD_GETH })) {
    console.log(`building geth@${version} (about two minutes, unless Go has cached it)`)
    if (!run(['go', 'install', `${GETH_PACKAGE}@${version}`], LATEST, { GOBIN: dirname(path) }))
      exitUninstalled(`geth@${version}`)
  }
  // Hoisted dependencies of these packages, such as ws, would replace Drover's own.
  const flags = [
    '--prefix',
    LATEST,
    '--install-strategy=shallow',
    '--ignore-scripts',
    '--no-audit',
    '--no-fund',
  ]
  for (const [program, name] of Object.entries(PACKAGES))
    if (!run(['npm', 'install', ...flags, `${name}@latest`], LATEST)) exitUninstalled(program)
}

function exitUninstalled(program: string): never {
  console.error(`FAIL ${program}: cannot install it`)
  process.exit(1)
}

/** Returns the versions of the packages that are installed in a directory. */
function packageVersions(dir: string): Record<keyof typeof PACKAGES, string> {
  const versionOf = (name: string): string =>
    (JSON.parse(readFileSync(join(dir, 'node_modules', name, 'package.json'), 'utf8')) as { version: string })
      .version
  return {
    anvil: versionOf(PACKAGES.anvil),
    viem: versionOf(PACKAGES.viem),
    ethers: versionOf(PACKAGES.ethers),
  }
}

function copySources(): void {
  const skipped = ['node_modules', 'dist', join('crates', 'target')].map((path) => join(ROOT, path))
  const filter = (path: string): boolean => !skipped.includes(path)
  for (const name of readdirSync(ROOT))
    if (!name.startsWith('.')) cpSync(join(ROOT, name), join(COPY, name), { recursive: true, filter })
}

/** Runs a command with its output shown, and returns whether it succeeded. */
function run([program, ...args]: Check['command'], cwd: string, env: NodeJS.ProcessEnv = {}): boolean {
  const { status, error } = spawnSync(program, args, {
    cwd,
    stdio: 'inherit',
    env: { ...process.env, ...env },
  })
  if (error !== undefined) console.error(`cannot run ${program}: ${error.message}`)
  return status === 0
}
