/** The import rules of src/ and sim/. The linter, the purity check and the cycle check read only these tables. */

/** The folders of src/, from the top down. A folder imports only from itself and from lower rows. */
export const layers: readonly (readonly string[])[] = [
  ['cli'],
  ['service'],
  ['master', 'replica', 'gateway'],
  ['cluster'],
  ['store'],
  ['ethereum'],
  ['base'],
]

const within = (folder: string) => (names: string) => names.split(' ').map((name) => `${folder}/${name}`)
const base = within('base')
const ethereum = within('ethereum')
const cluster = within('cluster')
const service = within('service')

const BASE = base('lib io telemetry')
const CHAIN = ethereum('revm chain')
const ROLE = [...BASE, ...CHAIN, ...cluster('net link')]
const WITH_STATE = [...ROLE, ...ethereum('devp2p evm rpc'), 'store', 'cluster/feed']
const ROLES = ['master', 'replica', 'gateway']
const CORE = [
  ...ROLE,
  ...ethereum('devp2p rpc'),
  'store',
  ...cluster('control feed gossip snapshot status'),
  ...ROLES,
]
const WIRED = [...CORE, ...service('runtime options cluster-file'), 'service']

/**
 * The modules, and those that each may import. A module is a folder without the modules inside it. This table is
 * stricter than `layers`: a gateway, for example, imports neither the store nor the feed.
 */
export const allowedImports: Record<string, readonly string[]> = {
  'base/lib': [],
  'base/io': base('lib'),
  'base/telemetry': base('lib io'),
  'ethereum/revm': base('lib'),
  'ethereum/chain': ['base/lib', 'ethereum/revm'],
  'ethereum/evm': ['base/lib', ...CHAIN],
  'ethereum/devp2p': [...base('lib io'), ...CHAIN],
  'ethereum/rpc': [...BASE, ...CHAIN],
  store: [...BASE, ...CHAIN],
  'cluster/net': [...base('lib io'), 'ethereum/revm'],
  'cluster/link': [...BASE, ...CHAIN, 'ethereum/rpc', 'cluster/net'],
  'cluster/feed': [...BASE, ...CHAIN, 'cluster/net'],
  'cluster/control': [...BASE, 'ethereum/revm', ...cluster('net link')],
  'cluster/gossip': [...BASE, 'ethereum/revm', ...cluster('net link')],
  'cluster/snapshot': [...ROLE, 'store', ...cluster('feed gossip')],
  'cluster/status': ROLE,
  master: WITH_STATE,
  replica: [...WITH_STATE, 'cluster/snapshot'],
  gateway: [...ROLE, 'ethereum/rpc', 'cluster/control'],
  'service/runtime': [...ROLE, 'ethereum/rpc', ...cluster('feed status'), 'gateway', 'master'],
  'service/options': [...CORE, 'service/runtime'],
  'service/cluster-file': [...CORE, ...service('runtime options')],
  service: WIRED,
  'cli/compare': [
    ...BASE,
    ...CHAIN,
    'ethereum/rpc',
    'cluster/status',
    ...service('runtime options'),
    'service',
    'cli',
  ],
  'cli/doctor': [...WIRED, 'cli'],
  'cli/dev': [...WIRED, 'cli', 'cli/doctor'],
  cli: [...WIRED, 'cli/compare', 'cli/dev', 'cli/doctor'],
  sim: [...WITH_STATE, ...cluster('control gossip status'), ...ROLES],
}

/** Returns the module of a file or folder. @param path relative to the repository root or to src/ */
export function moduleOf(path: string): string {
  const [folder = '', child] = path.replace(/^src\//, '').split('/')
  return `${folder}/${child}` in allowedImports ? `${folder}/${child}` : folder
}

/** Pure state machines. They import `lib`, `chain` and the listed folders, and no I/O, not even its interfaces. */
export const stateMachines: Record<string, readonly string[]> = {
  'cluster/control/raft': [],
  'cluster/feed/fork-choice': ['cluster/feed/records'],
  'cluster/feed/records': ['cluster/feed/fork-choice'],
  'cluster/gossip/admission': [],
  'cluster/gossip/hyparview': [],
  'cluster/gossip/plumtree': [],
  'ethereum/rpc/subscriptions/machine': [],
  'gateway/head/leases': [],
  'gateway/head/machine': [],
}

/**
 * Folders that may use Node's modules and globals, and any package. All other code is deterministic, so that the
 * simulator can run it, and must not import these folders.
 */
export const nodeFolders: readonly string[] = [
  'base/io/node',
  'base/telemetry/node',
  'cli',
  'cluster/control/etcd/node',
  'cluster/feed/kafka',
  'cluster/snapshot/storage',
  'ethereum/devp2p/rlpx',
  'service',
  'store/lmdb',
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
  'cluster/control/server',
  'cluster/feed/server',
  'cluster/gossip',
  'cluster/snapshot',
  'cluster/status',
  'gateway',
  'master',
  'replica',
  'replica/rpc',
  'replica/state-sync',
  'replica/sync',
]
