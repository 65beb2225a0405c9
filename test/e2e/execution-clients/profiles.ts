/**
 * Node profiles: what a node offers and how it refuses the rest, as data for the proxy
 * (proxy.ts). geth 1.17 and reth 2.5.1 were observed. Nethermind, Erigon, Besu and bor are described from
 * their sources. Where those left a question open, the profile takes the answer that is harder on a master,
 * except that every execution client has `eth_config`, which came with Osaka.
 */
import type { Reply, Transport } from '#test/support/rpc-server.ts'

export interface Profile {
  /** The result of `web3_clientVersion`, and the name in `admin_nodeInfo`. */
  readonly version: string
  /** Subscriptions need a transport other than `http`. */
  readonly transport: Transport
  readonly namespaces: readonly string[]
  /** Methods that it lacks even if their namespace is on. */
  readonly missing: readonly string[]
  /** Methods that exist but always give the same reply, such as `null` or an error that names a flag. */
  readonly fixed: Readonly<Record<string, Reply>>
  /** Methods that reject a block hash, and take only a number or tag. */
  readonly byNumberOnly: readonly string[]
  readonly witnessHeaders: 'json' | 'rlp'
  /** How many blocks below the head it serves proofs, state, and bodies with receipts. 0 is the head only. */
  readonly windows: { readonly proofs: number; readonly state: number; readonly history: number }
  /** Whether a block that has left the chain is still served by its hash. */
  readonly keepsSideChains: boolean
  /** The form of the chain config in `admin_nodeInfo` and in `debug_chainConfig`. */
  readonly configs: { readonly nodeInfo: ConfigForm; readonly debug: ConfigForm }
  /** With `stateDisabled`, `eth_capabilities` reports state and proofs as disabled although they are served. */
  readonly capabilities: 'accurate' | 'stateDisabled'
  /** Whether the peer port in `admin_nodeInfo` serves snap/1. */
  readonly servesSnap: boolean
  /** Whether that port closes a second connection from an address, unless a trusted peer has this address. */
  readonly filtersAddresses?: boolean
  /** The only method that admits a peer beyond the limit, if it needs an enode with a host and a port. */
  readonly admitsBy?: 'admin_addTrustedPeer' | 'admin_addPeer'
  readonly dialect: Dialect
}

export const CONFIG_FORMS = ['complete', 'untilPrague', 'noForks', 'noMerge', 'chainParameters'] as const
export type ConfigForm = (typeof CONFIG_FORMS)[number]

/**
 * A node's refusals. `$method`, `$namespace`, `$block` and `$number` in a message are filled in, and
 * `$label` is `hash ` if the block was named by its hash.
 */
export interface Dialect {
  readonly namespaceOff: Reply
  readonly unknownMethod: Reply
  readonly invalidParams: Reply
  readonly unknownBlock: Reply
  readonly beyondProofWindow: Reply
  readonly prunedState: Reply
  readonly prunedHistory: Reply
  /** Replacements for geth's other errors, by the start of geth's message. */
  readonly others: Readonly<Record<string, Reply>>
}

export const failure = (code: number, message: string): Reply => ({ error: { code, message } })

const ALL = Number.POSITIVE_INFINITY
const DEFAULT_NAMESPACES = ['eth', 'net', 'web3']
const ALL_NAMESPACES = [...DEFAULT_NAMESPACES, 'debug', 'admin', 'txpool']
const WITNESS_BY_HASH = 'debug_executionWitnessByBlockHash'
const BOR_WITNESS = 'debug_executionWitnessByHash'

const NO_SUCH_METHOD = failure(-32601, 'the method $method does not exist/is not available')
const GETH_DIALECT: Dialect = {
  namespaceOff: NO_SUCH_METHOD,
  unknownMethod: NO_SUCH_METHOD,
  invalidParams: failure(-32602, 'invalid argument 0: hex number > 64 bits'),
  unknownBlock: failure(-32000, 'header for hash not found'),
  beyondProofWindow: failure(-32000, 'historical state $block is not available'),
  prunedState: failure(-32000, 'historical state $block is not available'),
  prunedHistory: failure(4444, 'pruned history unavailable'),
  others: {},
}

const geth: Profile = {
  version: 'Geth/v1.17.8-stable/linux-amd64/go1.25.1',
  transport: 'ipc',
  namespaces: ALL_NAMESPACES,
  missing: [WITNESS_BY_HASH, BOR_WITNESS, 'debug_chainConfig'],
  fixed: {},
  byNumberOnly: [],
  witnessHeaders: 'json',
  windows: { proofs: 127, state: 127, history: ALL },
  keepsSideChains: true,
  configs: { nodeInfo: 'complete', debug: 'complete' },
  capabilities: 'accurate',
  servesSnap: true,
  dialect: GETH_DIALECT,
}

const reth: Profile = {
  version: 'reth/v2.5.1-7b3432d/x86_64-unknown-linux-gnu',
  transport: 'ipc',
  namespaces: ALL_NAMESPACES,
  missing: [BOR_WITNESS],
  fixed: Object.fromEntries(
    ['accountRange', 'storageRangeAt', 'setHead', 'setTrieFlushInterval'].map((name) => [
      `debug_${name}`,
      { result: null },
    ]),
  ),
  byNumberOnly: [],
  witnessHeaders: 'rlp',
  windows: { proofs: 0, state: ALL, history: ALL },
  keepsSideChains: false,
  // As on its built-in chains. With a genesis file, both are complete.
  configs: { nodeInfo: 'untilPrague', debug: 'noForks' },
  capabilities: 'accurate',
  servesSnap: false,
  dialect: {
    namespaceOff: failure(-32601, 'Method not found'),
    unknownMethod: failure(-32601, 'Method not found'),
    invalidParams: failure(-32602, 'Invalid params'),
    unknownBlock: failure(-32001, 'block not found: $label$block'),
    beyondProofWindow: failure(-32602, 'distance to target block exceeds maximum proof window'),
    prunedState: failure(-32603, 'state at block #$number is pruned'),
    prunedHistory: failure(4444, 'pruned history unavailable'),
    others: {
      'invalid opcode: INVALID': failure(-32003, 'EVM error: InvalidFEOpcode'),
      'invalid jump destination': failure(-32003, 'EVM error: InvalidJump'),
    },
  },
}

const nethermind: Profile = {
  version: 'Nethermind/v2.3.0+0000000/linux-x64/dotnet10.0.1',
  transport: 'http+ws',
  namespaces: [...DEFAULT_NAMESPACES, 'txpool'],
  missing: [WITNESS_BY_HASH, BOR_WITNESS, 'debug_chainConfig'],
  fixed: {},
  byNumberOnly: [],
  witnessHeaders: 'rlp',
  windows: { proofs: 127, state: 127, history: ALL },
  keepsSideChains: false,
  configs: { nodeInfo: 'chainParameters', debug: 'chainParameters' },
  capabilities: 'accurate',
  servesSnap: true,
  filtersAddresses: true,
  admitsBy: 'admin_addTrustedPeer',
  dialect: {
    namespaceOff: failure(-32600, "The method '$method' is found but the namespace '$namespace' is disabled"),
    unknownMethod: failure(-32601, "The method '$method' is not supported."),
    invalidParams: failure(-32602, 'Invalid params'),
    unknownBlock: failure(-32001, '$block could not be found'),
    beyondProofWindow: failure(4444, 'Pruned history unavailable'),
    prunedState: failure(-32002, 'No state available for block $number'),
    prunedHistory: failure(4444, 'Pruned history unavailable'),
    others: { 'already known': failure(-32010, 'AlreadyKnown') },
  },
}

const erigon: Profile = {
  version: 'erigon/3.9.1/linux-amd64/go1.25.1',
  transport: 'http',
  namespaces: ['eth'],
  missing: [WITNESS_BY_HASH, BOR_WITNESS, 'debug_chainConfig'],
  fixed: {
    debug_executionWitness: failure(
      4444,
      'old data not available due to pruning: debug_executionWitness requires commitment history',
    ),
  },
  byNumberOnly: [],
  witnessHeaders: 'rlp',
  windows: { proofs: 0, state: ALL, history: ALL },
  keepsSideChains: false,
  configs: { nodeInfo: 'complete', debug: 'complete' },
  capabilities: 'accurate',
  servesSnap: false,
  dialect: {
    ...GETH_DIALECT,
    unknownBlock: failure(-32000, 'block not found: $block'),
    beyondProofWindow: failure(-32000, "proofs are available only for the 'latest' block"),
    prunedState: failure(4444, 'old data not available due to pruning'),
  },
}

const besu: Profile = {
  version: 'besu/v26.12.1/linux-x86_64/openjdk-java-25',
  transport: 'http',
  namespaces: DEFAULT_NAMESPACES,
  missing: [WITNESS_BY_HASH, BOR_WITNESS, 'debug_chainConfig', 'admin_addTrustedPeer'],
  fixed: {},
  byNumberOnly: ['debug_getRawBlock'],
  witnessHeaders: 'rlp',
  windows: { proofs: 511, state: 511, history: ALL },
  keepsSideChains: false,
  configs: { nodeInfo: 'noMerge', debug: 'noMerge' },
  capabilities: 'stateDisabled',
  servesSnap: false,
  admitsBy: 'admin_addPeer',
  dialect: {
    namespaceOff: failure(-32604, 'Method not enabled'),
    unknownMethod: failure(-32601, 'Method not found'),
    invalidParams: failure(-32602, 'Invalid params'),
    unknownBlock: failure(-32000, 'Block not found'),
    beyondProofWindow: failure(-32000, 'World state unavailable'),
    prunedState: failure(-32000, 'World state unavailable'),
    prunedHistory: failure(4444, 'Pruned history unavailable'),
    others: {
      'already known': failure(-32000, 'Known transaction'),
      'insufficient funds for gas': failure(-32004, 'Upfront cost exceeds account balance'),
    },
  },
}

const bor: Profile = {
  ...geth,
  version: 'bor/v2.13.2/linux-amd64/go1.25.1',
  missing: [WITNESS_BY_HASH, 'debug_chainConfig', 'eth_capabilities'],
  byNumberOnly: ['debug_executionWitness'],
}

const overDefaultHttp = { transport: 'http', namespaces: DEFAULT_NAMESPACES } as const

/** Each execution client on its default flags, and with the flags that Drover recommends for it. */
export const PROFILES = {
  geth,
  'geth --http': { ...geth, ...overDefaultHttp },
  reth,
  'reth before 2.5.0': {
    ...reth,
    version: 'reth/v1.11.4-0000000/x86_64-unknown-linux-gnu',
    missing: [BOR_WITNESS, 'eth_capabilities'],
    byNumberOnly: ['debug_executionWitness'],
  },
  'reth --http': { ...reth, ...overDefaultHttp },
  'reth --http --http.api with debug': {
    ...reth,
    transport: 'http',
    namespaces: [...DEFAULT_NAMESPACES, 'debug'],
  },
  'reth --http --rpc.eth-proof-window 256': {
    ...reth,
    ...overDefaultHttp,
    windows: { ...reth.windows, proofs: 256 },
  },
  nethermind,
  'nethermind with Debug and Admin': { ...nethermind, namespaces: ALL_NAMESPACES },
  erigon,
  'erigon --http.api with debug': { ...erigon, namespaces: ALL_NAMESPACES },
  'erigon --prune.include-commitment-history': {
    ...erigon,
    transport: 'http+ws',
    namespaces: ALL_NAMESPACES,
    fixed: {},
    windows: { ...erigon.windows, proofs: ALL },
  },
  'erigon --witness.cache.head-capture': {
    ...erigon,
    transport: 'http+ws',
    namespaces: ALL_NAMESPACES,
    fixed: {},
  },
  besu,
  'besu 26.8': {
    ...besu,
    version: 'besu/v26.8.0/linux-x86_64/openjdk-java-25',
    transport: 'ws',
    namespaces: ALL_NAMESPACES,
    missing: [...besu.missing, 'debug_executionWitness', 'eth_getHeaderByNumber', 'eth_getHeaderByHash'],
  },
  'besu with DEBUG, ADMIN and its snap server': {
    ...besu,
    transport: 'ws',
    namespaces: ALL_NAMESPACES,
    servesSnap: true,
  },
  bor,
} as const satisfies Readonly<Record<string, Profile>>

/** Returns the reply to every call of a method that the node does not offer, or undefined if it does. */
export function refusalOf(profile: Profile, method: string): Reply | undefined {
  if (profile.missing.includes(method)) return profile.dialect.unknownMethod
  if (!profile.namespaces.includes(method.split('_')[0] ?? '')) return profile.dialect.namespaceOff
  return profile.fixed[method]
}
