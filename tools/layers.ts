/** The import rules of src/ and sim/. The linter, the purity check and the cycle check read only these tables. */

const BASE = ['lib', 'wasm', 'io', 'telemetry']
const ROLE = [...BASE, 'chain', 'net', 'link']
const ROLES = ['master', 'replica', 'gateway']
const CORE = [
  ...ROLE,
  ...ROLES,
  'control',
  'dashboard',
  'devp2p',
  'feed',
  'gossip',
  'rpc',
  'snapshot',
  'store',
]
const WIRED = [...CORE, 'runtime', 'options', 'cluster-file', 'service']

/** The top-level folders that each top-level folder may import. The roles never import each other. */
export const allowedImports: Record<string, readonly string[]> = {
  lib: [],
  wasm: ['lib'],
  io: ['lib'],
  telemetry: ['lib', 'io'],
  net: ['lib', 'wasm', 'io'],
  chain: ['lib', 'wasm'],
  devp2p: ['lib', 'wasm', 'io', 'chain'],
  evm: ['lib', 'wasm', 'chain'],
  rpc: ['lib', 'wasm', 'io', 'telemetry', 'chain'],
  store: [...BASE, 'chain'],
  link: [...BASE, 'chain', 'net', 'rpc'],
  feed: [...BASE, 'chain', 'net'],
  control: [...BASE, 'net', 'link'],
  gossip: [...BASE, 'net', 'link'],
  snapshot: [...ROLE, 'feed', 'gossip', 'store'],
  master: [...ROLE, 'devp2p', 'evm', 'feed', 'rpc', 'store'],
  replica: [...ROLE, 'devp2p', 'evm', 'feed', 'rpc', 'store'],
  gateway: [...ROLE, 'control', 'rpc'],
  dashboard: ROLE,
  sim: [...ROLE, ...ROLES, 'control', 'dashboard', 'devp2p', 'evm', 'feed', 'gossip', 'rpc', 'store'],
  runtime: [...ROLE, 'dashboard', 'feed', 'gateway', 'master', 'rpc'],
  options: [...CORE, 'runtime'],
  'cluster-file': [...CORE, 'runtime', 'options'],
  service: [...CORE, 'runtime', 'options', 'cluster-file'],
  compare: [...BASE, 'chain', 'rpc', 'runtime'],
  doctor: WIRED,
  dev: [...WIRED, 'doctor'],
  cli: [...WIRED, 'compare', 'dev', 'doctor'],
}

/** Pure state machines. They import `lib`, `chain` and the listed folders, and no I/O, not even its interfaces. */
export const stateMachines: Record<string, readonly string[]> = {
  'control/raft': [],
  'feed/fork-choice': ['feed/records'],
  'feed/records': ['feed/fork-choice'],
  'gateway/head/leases': [],
  'gateway/head/machine': [],
  'gossip/admission': [],
  'gossip/hyparview': [],
  'gossip/plumtree': [],
  'rpc/subscriptions/machine': [],
}

/**
 * Folders that may use Node's modules and globals, and any package. All other code is deterministic, so that the
 * simulator can run it, and must not import these folders.
 */
export const nodeFolders: readonly string[] = [
  'cli',
  'cluster-file',
  'compare',
  'control/etcd/node',
  'dev',
  'devp2p/rlpx',
  'doctor',
  'feed/kafka',
  'io/node',
  'options',
  'runtime',
  'service',
  'snapshot/storage',
  'store/lmdb',
  'telemetry/node',
]

/** Packages that deterministic code may import. */
export const deterministicPackages: readonly string[] = [
  '@bufbuild/protobuf',
  'ipaddr.js',
  'lru-cache',
  'valibot',
]

/** Folders whose direct children must not import each other in a cycle (folder-cycles.ts). */
export const acyclicFolders: readonly string[] = [
  'control/server',
  'dashboard',
  'feed/server',
  'gateway',
  'gossip',
  'master',
  'replica',
  'replica/rpc',
  'replica/state-sync',
  'replica/sync',
  'snapshot',
]
