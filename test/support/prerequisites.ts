/**
 * Test prerequisites: checks for the external programs and data that a test needs beyond the npm packages. If
 * one is missing, the test is skipped with a message that explains how to get it.
 */
import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { findAnvil } from '#cli/dev/anvil-binary.ts'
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
export const BSC = resolve(process.env['BSC'] ?? join(root, '.peers', 'bsc', 'bsc'))
export const WORKLOAD_BEDS = join(root, '.peers', 'workload')
export const TRACER_VECTORS = join(root, '.peers', 'tracer-vectors', GETH_VERSION)
export const ETCD = process.env['ETCD'] ?? join(root, '.peers', 'bin', 'etcd')
export const OP_REVM = join(root, '.peers', 'bin', 'op-revm-oracle')
export const CORETH = join(root, '.peers', 'coreth', 'coreth')
export const VERSITYGW = join(root, '.peers', 'bin', 'versitygw')
export const MINIO = process.env['MINIO'] ?? join(root, '.peers', 'minio', 'bin', 'minio')
export const METRICS_SERVER = join(root, '.peers', 'bin', 'metrics-server')
export const GETH = process.env['GETH'] ?? join(root, '.peers', 'bin', 'geth')
export const OLD_GETH = process.env['OLD_GETH'] ?? join(root, '.peers', 'old', 'geth')
/** A reth binary. No registry has one, so most tests that can use it fall back to a stand-in (docs/internals/testing.md). */
export const RETH = process.env['DROVER_RETH'] ? resolve(process.env['DROVER_RETH']) : undefined
/** A binary of op-reth. */
export const OP_RETH = process.env['OP_RETH'] ? resolve(process.env['OP_RETH']) : undefined
/** A binary of Base's node, `base-reth-node`. */
export const BASE_RETH = process.env['BASE_RETH'] ? resolve(process.env['BASE_RETH']) : undefined
/** A binary of Polygon's node. */
export const BOR = process.env['BOR'] ? resolve(process.env['BOR']) : undefined
/** A proxyd binary, for `npm run bench -- proxies`. */
export const PROXYD = process.env['DROVER_PROXYD'] ? resolve(process.env['DROVER_PROXYD']) : undefined

const SUITES = [
  'base-reth',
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

type Peer = { isInstalled(): boolean } & (
  | {
      /** The flag with which `npm run setup:peers` installs it, or '' if it always does. */
      readonly flag: string
    }
  | { readonly remedy: string }
)

const exists =
  (...path: string[]) =>
  () =>
    existsSync(join(...path))
const onPath =
  (...programs: string[]) =>
  () =>
    programs.every((program) => spawnSync('sh', ['-c', `command -v ${program}`]).status === 0)

const PEERS = {
  geth: { flag: '', isInstalled: exists(GETH) },
  'tracer-vectors': { flag: '', isInstalled: exists(TRACER_VECTORS, '.done') },
  etcd: { flag: '', isInstalled: exists(ETCD) },
  kafka: { flag: '', isInstalled: exists(KAFKA_LIBS, '.done') },
  chromium: { flag: '--system', isInstalled: () => chromiumPath() !== undefined },
  faketime: { flag: '--system', isInstalled: onPath('faketime') },
  haproxy: { flag: '--system', isInstalled: onPath('haproxy') },
  openssl: { flag: '--system', isInstalled: onPath('openssl') },
  prometheus: { flag: '--system', isInstalled: onPath('promtool') },
  shells: { flag: '--system', isInstalled: onPath('bash', 'zsh', 'fish') },
  'network-tools': { flag: '--system', isInstalled: onPath('ip', 'nft', 'vde_switch', 'wirefilter') },
  platforms: {
    flag: '--platforms',
    isInstalled: onPath('buildah', 'debootstrap', 'qemu-aarch64-static', 'systemd-nspawn', 'ssh-keygen'),
  },
  'old-geth': { flag: '--old-geth', isInstalled: exists(OLD_GETH) },
  lodestar: { flag: '--lodestar', isInstalled: exists(LODESTAR, '.done') },
  'op-geth': { flag: '--op-stack', isInstalled: exists(OP_STACK, '.done') },
  'op-revm': { flag: '--op-revm', isInstalled: exists(OP_REVM) },
  bsc: { flag: '--bsc', isInstalled: exists(BSC) },
  coreth: { flag: '--coreth', isInstalled: exists(CORETH) },
  s3: { flag: '--s3', isInstalled: exists(VERSITYGW) },
  minio: { flag: '--minio', isInstalled: exists(MINIO) },
  kubernetes: { flag: '--kubernetes', isInstalled: exists(KUBERNETES, '.done') },
  'metrics-server': { flag: '--kubernetes', isInstalled: exists(METRICS_SERVER) },
  libraries: { flag: '--libraries', isInstalled: exists(LIBRARIES, '.done') },
  programs: { flag: '--programs', isInstalled: exists(PROGRAMS, '.done') },
  anvil: { remedy: 'anvil has no package for this platform', isInstalled: () => anvilPath() !== undefined },
  'reth-binary': {
    remedy: 'DROVER_RETH does not name a reth binary: see docs/internals/testing.md',
    isInstalled: () => RETH !== undefined && existsSync(RETH),
  },
  'base-binary': {
    remedy: "BASE_RETH does not name a binary of Base's node: see docs/internals/testing.md",
    isInstalled: () => BASE_RETH !== undefined && existsSync(BASE_RETH),
  },
  'op-reth-binary': {
    remedy: 'OP_RETH does not name an op-reth binary: see docs/internals/testing.md',
    isInstalled: () => OP_RETH !== undefined && existsSync(OP_RETH),
  },
  'bsc-jenner': {
    remedy: 'BSC does not name a binary of BSC 1.8.3 or later: see docs/internals/testing.md',
    isInstalled: () => process.env['BSC'] !== undefined && existsSync(BSC),
  },
  'bor-binary': {
    remedy: 'BOR does not name a bor binary: see docs/internals/testing.md',
    isInstalled: () => BOR !== undefined && existsSync(BOR),
  },
  // Only benchmarks need the rest.
  proxyd: {
    remedy: 'DROVER_PROXYD does not name a proxyd binary',
    isInstalled: () => PROXYD !== undefined && existsSync(PROXYD),
  },
  redis: {
    remedy: 'Redis is not installed: apt-get install redis-server',
    isInstalled: onPath('redis-server'),
  },
  fuse: {
    flag: '--platforms',
    isInstalled: () =>
      spawnSync('sh', ['-c', 'cc -v && fusermount3 -V && pkg-config --atleast-version 3.12 fuse3']).status ===
      0,
  },
} satisfies Record<string, Peer>

export type Need = keyof typeof PEERS | Suite

export const PEER_NAMES = Object.keys(PEERS)

/** Lists the peers that a machine has after `npm install` and `npm run setup:peers -- FLAGS`. */
export function peersInstalledBy(flags: string): string[] {
  const given = ['', ...flags.split(' ')]
  const installed = Object.entries(PEERS).filter(([, peer]) => 'flag' in peer && given.includes(peer.flag))
  return ['anvil', ...installed.map(([name]) => name)]
}

/**
 * Returns options for node:test that skip the test if a program or data suite is missing.
 *
 * @throws if DROVER_TEST_REQUIRE lists a missing prerequisite, where `data` means all suites, or if geth is
 *   wanted and has the wrong version
 */
export function needs(...wanted: readonly Need[]): { skip?: string } {
  const required = (process.env['DROVER_TEST_REQUIRE'] ?? '').split(',')
  const missing = wanted.filter(
    (need) => !(isSuite(need) ? existsSync(testData(need)) : PEERS[need].isInstalled()),
  )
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
    if (!isSuite(need)) return remedyOf(need, PEERS[need])
    return `${TEST_DATA === undefined ? 'DROVER_TEST_DATA is not set' : `${testData(need)} does not exist`}: see docs/internals/testing.md`
  })
  return [...new Set(messages)].join('; ')
}

function remedyOf(name: string, peer: Peer): string {
  return 'remedy' in peer
    ? peer.remedy
    : `the peer "${name}" is not installed: npm run setup:peers${peer.flag && ` -- ${peer.flag}`}`
}
