/** Options of `drover replica`. */
import { threadOptions } from '#ethereum/rpc/server/thread-options.ts'
import { PARTS } from '#ethereum/chain/part.ts'
import { memoryOptions } from '#base/io/memory-guard.ts'
import { floorOptions } from '#base/io/storage/disk-floor.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { vhostOptions } from '#base/io/net/ports.ts'
import { gateOptions } from '#ethereum/rpc/server/gate.ts'
import { rpcSettingsOptions } from '#ethereum/rpc/server/settings.ts'
import { responseSizeOptions } from '#base/io/storage/spools.ts'

export const replicaOptions = {
  id: {
    flag: 'id',
    type: 'text',
    value: 'name',
    group: 'Cluster',
    help: 'Name of this replica, unique in the cluster (default: the host name and a random suffix, kept in --datadir)',
  },
  genesisPath: {
    flag: 'genesis',
    type: 'text',
    value: 'file',
    group: 'Storage',
    help: 'geth-format genesis file. Only needed if the feed starts at block 0',
  },
  chain: {
    flag: 'chain',
    type: 'text',
    value: 'name|id|file',
    group: 'Cluster',
    help: 'A public network, a chain ID or a genesis file. Only needed for a Kafka feed without --genesis or --join',
  },
  dataPath: {
    flag: 'datadir',
    type: 'text',
    value: 'dir',
    group: 'Storage',
    help: 'Data directory. Required, except that --state on-demand uses a temporary one by default',
  },
  feed: {
    flag: 'feed',
    type: 'text',
    address: 'feed',
    value: 'address',
    group: 'Cluster',
    help: 'Feed to follow: host:port, unix:PATH or kafka://BROKERS/CLUSTER. Required without --join',
  },
  host: {
    flag: 'host',
    type: 'text',
    default: '127.0.0.1',
    value: 'host',
    group: 'JSON-RPC',
    help: 'Listen address for HTTP and WebSocket',
  },
  port: {
    flag: 'port',
    type: 'integer',
    default: '8555',
    min: 0,
    max: 65_535,
    value: 'port',
    group: 'JSON-RPC',
    help: 'Listen port; 0 picks a free port',
  },
  ...threadOptions,
  computeThreads: {
    flag: 'compute-threads',
    type: 'integer',
    min: 0,
    max: 64,
    group: 'JSON-RPC',
    help: 'Maximum number of low-priority threads for traces and other long calls, started on demand (default: one for each core, and for each 512 MiB of memory). With 0, these calls run on the RPC threads, and traces delay other requests',
  },
  masters: {
    flag: 'masters',
    type: 'list',
    address: 'link',
    default: '',
    value: 'address,...',
    group: 'Cluster',
    help: 'Internal addresses of the masters, for state that predates the feed, and for traces beyond the state history',
  },
  drainNoticeMs: {
    flag: 'drain-delay',
    type: 'duration',
    default: '1s',
    min: 0,
    max: 300_000,
    group: 'JSON-RPC',
    help: 'How long a draining replica keeps accepting requests, so that load balancers can see /ready fail',
  },
  trie: {
    flag: 'trie',
    type: 'switch',
    group: 'Verification',
    help: 'Keep a state trie: verify every state root before serving a block, and serve eth_getProof and eth_simulateV1. It is built in the background once the store has the full state. The store keeps it until --no-trie',
  },
  ...floorOptions,
  ...responseSizeOptions,
  horizon: {
    flag: 'state-history',
    type: 'horizon',
    default: '10000,32GB',
    min: 128,
    max: 1_000_000_000,
    value: 'limit',
    group: 'Storage',
    help: 'State history to keep: a number of blocks, a duration (30d), a size (20GB) or all. With a size after a comma, the first bound reached applies. Always reaches the finalized block. The store remembers this value, so the default applies only to a new one',
  },
  verify: {
    flag: 'verify',
    type: 'choice',
    choices: ['digest', 'strict'],
    default: 'digest',
    group: 'Verification',
    help: 'Checks on each frame: digest checks the header hash, parent and digests; strict also recomputes the roots in the header',
  },
  staleAfterMs: {
    flag: 'stale-after',
    type: 'duration',
    default: '5m',
    min: 5_000,
    max: 604_800_000,
    group: 'Cluster',
    help: "Fail this replica's /ready and reads of the head at its own port after the feed has been silent for this long. Gateways still use it while it has their head",
  },
  serve: {
    flag: 'serve',
    type: 'choice',
    choices: [...PARTS, 'none'],
    default: 'all',
    value: 'data',
    group: 'Storage',
    help: 'Data to store and serve: all, state (accounts and calls) or index (blocks, receipts and logs). With none, it stores all, but gateways do not discover it',
  },
  ...rpcSettingsOptions,
  cacheBytes: {
    flag: 'cache-size',
    type: 'bytes',
    default: '64MiB',
    min: 0,
    group: 'JSON-RPC',
    help: "Size of each RPC thread's cache of encoded blocks, receipts and logs, and of the replica's cache of traces; 0 disables them, and the caches of state",
    over: 'the least recently used entries are evicted',
  },
  ...vhostOptions,
  ...gateOptions,
  ...memoryOptions,
} as const satisfies OptionTable

/** The options with `id` and `dataPath` resolved. */
export type ReplicaOptions = OptionValues<typeof replicaOptions> & {
  readonly id: string
  readonly dataPath: string
}
