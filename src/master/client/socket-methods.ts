/**
 * The methods that a master calls over a client's socket. The socket serves every namespace, and some methods can ruin the node. So a call of
 * any other method is a bug, and ends the process before it is sent.
 */
import { assert } from '#lib/assert.ts'
import { methodOf } from '#rpc/method-table.ts'

const OWN: ReadonlySet<string> = new Set([
  'web3_clientVersion',
  'eth_chainId',
  'net_version',
  'eth_blockNumber',
  'eth_capabilities',
  'eth_subscribe',
  'debug_executionWitness',
  'eth_createAccessList',
  // With --trie-flush-interval only.
  'debug_getTrieFlushInterval',
  'debug_setTrieFlushInterval',
  // With --engine only, for a client that has left the cluster's chain.
  'debug_setHead',
  'admin_nodeInfo',
  // For a replica that copies the state, and only if the client has no room for another peer.
  'admin_addTrustedPeer',
  // With --peer-clients only.
  'admin_peers',
  'admin_addPeer',
  'admin_removePeer',
])

/** Calls of gateways are in the table of methods. */
export function checkSocketMethod(method: string): void {
  assert(
    OWN.has(method) || methodOf(method)?.forwarded === true,
    'a master calls only listed methods over a socket',
  )
}
