/**
 * Allowlist of the methods that a master may call over IPC. The IPC socket exposes every namespace, including
 * methods that can destroy the node. A caller's forbidden method is rejected with an error long before it
 * gets here (forwarding/forwarder.ts). One that does get here is a bug in the master, and crashes the process
 * before the call is sent.
 */
import { assert } from '#base/lib/assert.ts'
import { forbiddenBecause } from '#ethereum/rpc/pass-through/forbidden.ts'

const MASTER_METHODS: ReadonlySet<string> = new Set([
  'eth_chainId',
  'eth_blockNumber',
  'eth_subscribe',
  'eth_syncing',
  // Only dev nodes have this.
  'hardhat_metadata',
  // With --trie-flush-interval only.
  'debug_getTrieFlushInterval',
  'debug_setTrieFlushInterval',
  // With --engine only, for a node that has lost the state of its newest blocks.
  'debug_setHead',
  'admin_nodeInfo',
  'debug_chainConfig',
  // If the node refuses the P2P connection of a replica that syncs its state, or of the master itself, which
  // reads trie nodes.
  'admin_addTrustedPeer',
  // For that too if the node has no trusted peers, and with --peer-clients.
  'admin_addPeer',
  // With --peer-clients only.
  'admin_peers',
  'admin_removePeer',
])

/**
 * Methods that callers cannot have forwarded, but that replicas and gateways call to build their own
 * responses.
 */
const FOR_THE_CLUSTER = ['eth_capabilities', 'net_version', 'rpc_modules', 'web3_clientVersion', 'web3_sha3']

/** Returns true if a gateway or a replica may have the master call this method. */
export function isForwardable(method: string): boolean {
  return forbiddenBecause(method) === undefined || FOR_THE_CLUSTER.includes(method)
}

/** Asserts that `method` is allowlisted here, or is one that may be forwarded. */
export function assertIpcMethod(method: string): void {
  assert(
    MASTER_METHODS.has(method) || isForwardable(method),
    'a master calls only allowlisted methods over IPC',
  )
}
