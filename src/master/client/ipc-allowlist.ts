/**
 * Allowlist of the methods that a master may call over IPC. The IPC socket exposes every namespace, including
 * methods that can destroy the node. The forwarder rejects a caller's forbidden method with an error, so one that
 * gets here is a bug in the master, and crashes the process before the call is sent.
 */
import { assert } from '#lib/assert.ts'
import { forbiddenBecause } from '#rpc/pass-through/forbidden.ts'

const MASTER_METHODS: ReadonlySet<string> = new Set([
  'web3_clientVersion',
  'eth_chainId',
  'net_version',
  'eth_blockNumber',
  'eth_capabilities',
  'eth_subscribe',
  'eth_syncing',
  'debug_executionWitness',
  'debug_executionWitnessByBlockHash',
  'eth_createAccessList',
  // Only dev nodes have these.
  'anvil_nodeInfo',
  'hardhat_metadata',
  // With --trie-flush-interval only.
  'debug_getTrieFlushInterval',
  'debug_setTrieFlushInterval',
  // With --engine only, for a client that has left the cluster's chain.
  'debug_setHead',
  'admin_nodeInfo',
  'debug_chainConfig',
  // For a replica's state sync, and only if the client has no free peer slot.
  'admin_addTrustedPeer',
  // With --peer-clients only.
  'admin_peers',
  'admin_addPeer',
  'admin_removePeer',
])

/** Asserts that `method` is allowlisted here, or is one that may be forwarded. */
export function assertIpcMethod(method: string): void {
  assert(
    MASTER_METHODS.has(method) || forbiddenBecause(method) === undefined,
    'a master calls only allowlisted methods over IPC',
  )
}
