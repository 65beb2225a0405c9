/** Options of `drover master`. */
import { vhostOptions } from '#base/io/net/ports.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { responseSizeOptions } from '#base/io/storage/spools.ts'

/** A master applies a change of these in the cluster file without a restart. */
export const liveMasterOptions = {
  portableCalls: {
    flag: 'portable-calls',
    type: 'choice',
    choices: ['auto', 'on', 'off'],
    default: 'auto',
    value: 'mode',
    group: 'Verification',
    help: 'Where replicas serve calls and estimates without trusted rules: on the chains and forks that this release knows (auto), on any (on), or nowhere (off). Nodes serve them unless all masters agree. A change in the cluster file needs no restart',
  },
} as const satisfies OptionTable

/** The longest interval between heartbeats. On a fast chain, a master sends two per block time instead. */
export const HEARTBEAT_MS = 1_000

export const masterOptions = {
  id: {
    flag: 'id',
    type: 'text',
    value: 'name',
    group: 'Cluster',
    help: 'Name of this master, unique in the cluster (default: the host name and a random suffix, kept in --datadir)',
  },
  clientUrl: {
    flag: 'client',
    type: 'text',
    address: 'client',
    required: true,
    secret: 'url',
    value: 'url',
    group: 'Node',
    help: 'Node: ipc:PATH, ws:// or http://. With http://, new heads arrive over a WebSocket at the same address, or else by polling',
  },
  clientId: {
    flag: 'client-id',
    type: 'text',
    value: 'name',
    group: 'Node',
    help: 'Name of the node. Masters share a name only if they share a node (default: the host name plus the port or path of --client)',
  },
  chain: {
    flag: 'chain',
    type: 'text',
    value: 'name|id|file',
    group: 'Node',
    help: "Expected chain: mainnet, sepolia, hoodi, holesky, op-mainnet, base, base-sepolia, a chain ID, or a geth-format config or genesis file with the chain's rules. A node on another chain is refused (default: the node's chain)",
  },
  ...liveMasterOptions,
  genesisPath: {
    flag: 'genesis',
    type: 'text',
    value: 'file',
    group: 'Storage',
    help: 'geth-format genesis file, which fills the local store, so that a new feed starts at block 0. Without it, the feed starts at a recent block',
  },
  dataPath: {
    flag: 'datadir',
    type: 'text',
    required: true,
    value: 'dir',
    group: 'Storage',
    help: 'Data directory. If lost, it is rebuilt from the feed',
  },
  stateFrom: {
    flag: 'state-from',
    type: 'list',
    address: 'link',
    default: '',
    value: 'address,...',
    group: 'State sync',
    help: 'Internal addresses of replicas with the full state, from which to fill the local store, and to execute blocks whose state the node has pruned (default: found by gossip)',
  },
  stateWaitMs: {
    flag: 'state-timeout',
    type: 'duration',
    default: '10m',
    group: 'State sync',
    help: 'How long a gap in the feed waits for a replica, for the local store, and for healing to continue',
    over: 'the feed resumes at a newer block, and replicas sync the state again',
  },
  trustRulesAt: {
    flag: 'trust-rules-at',
    type: 'integer',
    min: 0,
    value: 'block',
    group: 'Verification',
    help: 'Let replicas run calls under the nearest rules that Drover knows, despite the unknown forks, untested rule sets, failed executions and differences of the node up to this block, once the chain has reached it. A later one withdraws the trust. Run `drover compare --untrusted-rules` first',
  },
  feed: {
    flag: 'feed',
    type: 'text',
    address: 'feed',
    required: true,
    value: 'address',
    group: 'Cluster',
    help: 'Feed to publish to: host:port, unix:PATH or kafka://BROKERS/CLUSTER',
  },
  cluster: {
    flag: 'cluster',
    type: 'text',
    value: 'id',
    group: 'Cluster',
    help: "Cluster ID (default: the feed's, or a random one for an empty feed)",
  },
  clientTimeoutMs: {
    flag: 'client-timeout',
    type: 'duration',
    default: '10s',
    min: 100,
    max: 120_000,
    group: 'Node',
    help: "Timeout of the master's own requests to the node. A forwarded call has the gateway's --request-timeout",
    over: 'the request fails (`master/client-timeout`), and is retried if it is essential',
  },
  forwardedCallsMax: {
    flag: 'max-forwarded-calls',
    type: 'integer',
    default: '32',
    min: 3,
    max: 256,
    group: 'Node',
    help: 'Maximum number of concurrent calls that the node receives from all gateways and replicas. An eighth is reserved for transactions, and an eighth for proofs',
    over: 'further calls wait, and callers take turns',
  },
  flushEveryMs: {
    flag: 'trie-flush-interval',
    type: 'duration',
    min: 1_000,
    max: 86_400_000,
    value: 'duration',
    group: 'Node',
    help: "Make geth's hash scheme flush its trie at this interval, under a maintenance lease. Requires the `debug` API (default: disabled)",
  },
  peerClients: {
    flag: 'peer-clients',
    type: 'switch',
    group: 'Node',
    help: "Peer this node with those of the other masters. Requires the node's `admin` API",
  },
  engineUrl: {
    flag: 'engine',
    type: 'text',
    address: 'http-service',
    secret: 'url',
    value: 'url',
    group: 'Node',
    help: 'Engine API endpoint (http://). Used to send blocks from the feed to a node whose consensus client is away, and to read block access lists from a node without execution witnesses',
  },
  engineJwtPath: {
    flag: 'engine-jwt',
    type: 'text',
    value: 'file',
    group: 'Node',
    help: 'JWT secret for --engine, as 64 hex digits',
  },
  host: {
    flag: 'host',
    type: 'text',
    default: '127.0.0.1',
    value: 'host',
    group: 'HTTP',
    help: 'Listen address of the admin API. A non-loopback address requires a secret',
  },
  port: {
    flag: 'port',
    type: 'integer',
    default: '8640',
    min: 0,
    max: 65_535,
    value: 'port',
    group: 'HTTP',
    help: 'Port for /live, /ready, /metrics and /maintenance; 0 picks a free port',
  },
  ...vhostOptions,
  ...responseSizeOptions,
} as const satisfies OptionTable

/** The options with `id` resolved. */
export type MasterOptions = OptionValues<typeof masterOptions> & { readonly id: string }
