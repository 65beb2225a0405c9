/**
 * Test prerequisites: checks for the external programs and data that a test needs beyond the npm packages. If
 * one is missing, the test is skipped with a message that explains how to get it.
 */
import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { findAnvil } from '#dev/anvil-binary.ts'
import { chromiumPath } from './browser.ts'
import { GETH_VERSION, gethVersionOf } from './geth-version.ts'

const root = join(import.meta.dirname, '..', '..')

/** The directory of external test data, with one subdirectory per suite (docs/internals/testing.md). */
export const TEST_DATA = process.env['DROVER_TEST_DATA']
  ? resolve(process.env['DROVER_TEST_DATA'])
  : undefined
export const KAFKA_LIBS = join(root, '.peers', 'kafka')
export const KUBERNETES = join(root, '.peers', 'kubernetes')
export const LIBRARIES = join(root, '.peers', 'libraries')
export const PROGRAMS = join(root, '.peers', 'programs')
export const LODESTAR = join(root, '.peers', 'lodestar')
export const OP_STACK = join(root, '.peers', 'op-stack')
export const BSC = join(root, '.peers', 'bsc', 'bsc')
export const WORKLOAD_BEDS = join(root, '.peers', 'workload')
export const TRACER_VECTORS = join(root, '.peers', 'tracer-vectors', GETH_VERSION)
export const ETCD = join(root, '.peers', 'bin', 'etcd')
export const OP_REVM = join(root, '.peers', 'bin', 'op-revm-oracle')
export const CORETH = join(root, '.peers', 'coreth', 'coreth')
export const VERSITYGW = join(root, '.peers', 'bin', 'versitygw')
export const GETH = process.env['GETH'] ?? join(root, '.peers', 'bin', 'geth')
export const OLD_GETH = process.env['OLD_GETH'] ?? join(root, '.peers', 'old', 'geth')
/** A reth binary. No registry has one, so most tests that can use it fall back to a stand-in (docs/internals/testing.md). */
export const RETH = process.env['DROVER_RETH'] ? resolve(process.env['DROVER_RETH']) : undefined
/** A proxyd binary, for `npm run bench -- proxies`. */
export const PROXYD = process.env['DROVER_PROXYD'] ? resolve(process.env['DROVER_PROXYD']) : undefined

const SUITES = [
  'bor-devnet',
  'bsc-devnet',
  'etcd-raft',
  'execution-apis',
  'execution-apis-schema',
  'geth-streams',
  'geth-traces',
  'mainnet-blocks',
  'other-chains',
  'porcupine',
  'precompiles',
  'reth',
  'state-tests',
] as const
export type Suite = (typeof SUITES)[number]

/** Returns the directory of an external data suite. Use `needs(suite)` to check that it exists. */
export function testData(suite: Suite): string {
  return join(TEST_DATA ?? '$DROVER_TEST_DATA', suite)
}

/** Returns the path of anvil, or undefined if it is not installed. */
export function anvilPath(): string | undefined {
  try {
    return findAnvil()
  } catch {
    return undefined
  }
}

const isInstalled: Record<Program, () => boolean> = {
  geth: () => existsSync(GETH),
  'old-geth': () => existsSync(OLD_GETH),
  'tracer-vectors': () => existsSync(join(TRACER_VECTORS, '.done')),
  'reth-binary': () => RETH !== undefined && existsSync(RETH),
  lodestar: () => existsSync(join(LODESTAR, '.done')),
  'op-geth': () => existsSync(join(OP_STACK, '.done')),
  'op-revm': () => existsSync(OP_REVM),
  bsc: () => existsSync(BSC),
  coreth: () => existsSync(CORETH),
  s3: () => existsSync(VERSITYGW),
  etcd: () => existsSync(ETCD),
  anvil: () => anvilPath() !== undefined,
  kafka: () => existsSync(join(KAFKA_LIBS, '.done')),
  kubernetes: () => existsSync(join(KUBERNETES, '.done')),
  libraries: () => existsSync(join(LIBRARIES, '.done')),
  programs: () => existsSync(join(PROGRAMS, '.done')),
  chromium: () => chromiumPath() !== undefined,
  fuse: () =>
    spawnSync('sh', ['-c', 'cc -v && fusermount3 -V && pkg-config --atleast-version 3.12 fuse3']).status ===
    0,
  haproxy: () => spawnSync('haproxy', ['-v']).status === 0,
  proxyd: () => PROXYD !== undefined && existsSync(PROXYD),
  redis: () => spawnSync('redis-server', ['--version']).status === 0,
  openssl: () => spawnSync('openssl', ['version']).status === 0,
  prometheus: () => spawnSync('promtool', ['--version']).status === 0,
}
const remedy: Record<Program, string> = {
  geth: 'geth is not installed: npm run setup:peers',
  'old-geth': 'the older geth is not installed: npm run setup:peers -- --old-geth',
  'tracer-vectors': 'geth’s tracer vectors are not installed: npm run setup:peers',
  'reth-binary': 'DROVER_RETH does not name a reth binary: see docs/internals/testing.md',
  lodestar: 'Lodestar is not installed: npm run setup:peers -- --lodestar',
  'op-geth': 'op-geth is not installed: npm run setup:peers -- --op-stack',
  'op-revm': 'op-revm is not installed: npm run setup:peers -- --op-revm',
  bsc: 'BNB Smart Chain’s client is not installed: npm run setup:peers -- --bsc',
  coreth: 'coreth is not installed: npm run setup:peers -- --coreth',
  s3: 'versitygw is not installed: npm run setup:peers -- --s3',
  etcd: 'etcd is not installed: npm run setup:peers',
  anvil: 'anvil has no package for this platform',
  kafka: 'Kafka is not installed: npm run setup:peers',
  kubernetes: 'Kubernetes, Helm and Compose are not installed: npm run setup:peers -- --kubernetes',
  libraries: 'web3.js, web3.py, cast and ponder are not installed: npm run setup:peers -- --libraries',
  programs: 'forge, Hardhat and the other real programs are not installed: npm run setup:peers -- --programs',
  chromium: 'Chromium is not installed: apt-get install chromium, or set CHROMIUM to its path',
  fuse: 'libfuse 3.12 or a C compiler is not installed: apt-get install fuse3 libfuse3-dev pkg-config gcc',
  haproxy: 'HAProxy is not installed: apt-get install haproxy',
  proxyd: 'DROVER_PROXYD does not name a proxyd binary',
  redis: 'Redis is not installed: apt-get install redis-server',
  openssl: 'openssl is not installed',
  prometheus: 'Prometheus is not installed: apt-get install prometheus',
}

export type Need = Program | Suite

type Program =
  | 'geth'
  | 'old-geth'
  | 'tracer-vectors'
  | 'reth-binary'
  | 'lodestar'
  | 'op-geth'
  | 'op-revm'
  | 'bsc'
  | 'coreth'
  | 'anvil'
  | 'kafka'
  | 'kubernetes'
  | 'etcd'
  | 's3'
  | 'libraries'
  | 'programs'
  | 'chromium'
  | 'fuse'
  | 'haproxy'
  | 'proxyd'
  | 'redis'
  | 'openssl'
  | 'prometheus'

/**
 * Returns options for node:test that skip the test if a program or data suite is missing.
 *
 * @throws if DROVER_TEST_REQUIRE lists a missing prerequisite, where `data` means all suites, or if geth is
 *   wanted and has the wrong version
 */
export function needs(...wanted: readonly Need[]): { skip?: string } {
  const required = (process.env['DROVER_TEST_REQUIRE'] ?? '').split(',')
  const missing = wanted.filter((need) => !(isSuite(need) ? existsSync(testData(need)) : isInstalled[need]()))
  const must = missing.filter((need) => required.includes(isSuite(need) ? 'data' : need))
  if (must.length > 0) throw new Error(remedies(must))
  if (missing.length > 0) return { skip: remedies(missing) }
  if (wanted.includes('geth')) checkGethVersion()
  return {}
}

let gethVersion: string | undefined

/**
 * Checks the version of the installed geth, because another release would fail comparisons for no obvious reason.
 * A binary that `GETH` names may have any version.
 *
 * @throws if it is not the expected one
 */
export function checkGethVersion(): void {
  if (process.env['GETH'] !== undefined) return
  gethVersion ??= gethVersionOf(GETH)
  if (gethVersion === GETH_VERSION) return
  const found = gethVersion === undefined ? 'does not run' : `is version ${gethVersion}`
  throw new Error(`the tests need geth ${GETH_VERSION}, but ${GETH} ${found}: npm run setup:peers`)
}

function isSuite(need: Need): need is Suite {
  return SUITES.some((suite) => suite === need)
}

function remedies(missing: readonly Need[]): string {
  const messages = missing.map((need) => {
    if (!isSuite(need)) return remedy[need]
    return `${TEST_DATA === undefined ? 'DROVER_TEST_DATA is not set' : `${testData(need)} does not exist`}: see docs/internals/testing.md`
  })
  return [...new Set(messages)].join('; ')
}
