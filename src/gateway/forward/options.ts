/** Routing options of a gateway: upstreams, private relays, forwarded methods and the response cache. */
import type { OptionTable } from '#base/lib/options.ts'

/** geth's `--rpc.txsync.defaulttimeout` and `--rpc.txsync.maxtimeout`. */
export const TX_SYNC_SECONDS = { default: 20, max: 60 } as const

/** The lists of methods that a gateway reloads from the cluster file without a restart. */
export const methodListOptions = {
  preferNode: {
    flag: 'prefer-node',
    type: 'list',
    default: '',
    value: 'method,...',
    group: 'Routing',
    help: 'Send these methods and tracers to a node, and to a replica only if no node can serve the call, as in trace_*,callTracer. A change in the cluster file applies at once',
  },
  skipSelfCheck: {
    flag: 'skip-self-check',
    type: 'list',
    default: '',
    value: 'method,...',
    group: 'Routing',
    help: 'Serve these methods and tracers from replicas even if they differ from the node; * turns the self-check off. A change in the cluster file applies at once',
  },
} as const satisfies OptionTable

export const routeOptions = {
  upstreams: {
    flag: 'upstreams',
    type: 'list',
    address: 'json-rpc',
    default: '',
    secret: 'url',
    value: 'url,...',
    group: 'Routing',
    help: 'Archive nodes or providers for requests that neither a replica nor your own node can serve',
  },
  privateRelays: {
    flag: 'private-relays',
    type: 'list',
    address: 'json-rpc',
    default: '',
    secret: 'url',
    value: 'url,...',
    group: 'Routing',
    help: 'Relays that accept eth_sendRawTransaction and keep transactions out of the public mempool',
  },
  forwardMethods: {
    flag: 'forward-methods',
    type: 'list',
    default: '',
    value: 'method,...',
    group: 'Routing',
    help: 'Also forward these methods of the node: names or patterns such as txpool_* for those that are off by default, exact names for unlisted ones, jsTracers for JavaScript tracers, unboundedCalls for traces and bundles whose output the node cannot limit, and eth_subscribe:NAME for an unlisted subscription',
  },
  denyMethods: {
    flag: 'deny-methods',
    type: 'list',
    default: '',
    value: 'method,...',
    group: 'Routing',
    help: 'Reject these methods and all with the same effect, whoever serves them, and these tracers of the node, such as debug_* or jsTracers. A bare * stands for all that only the node has',
  },
  ...methodListOptions,
  preconfirmations: {
    flag: 'preconfirmations',
    type: 'switch',
    group: 'Routing',
    help: 'Return receipts and reads of pending as soon as the node has them, as from a flashblock, and keep each caller with one node. Their block may then be unknown to the next request, or never exist',
  },
  idempotentSends: {
    flag: 'idempotent-sends',
    type: 'switch',
    group: 'Routing',
    help: "Return the hash of a transaction that the node already has, in its pool or in a block, instead of the node's error. Two callers that sign the same payment then both see a success",
  },
  txSyncTimeoutMs: {
    flag: 'txsync-default-timeout',
    type: 'duration',
    default: `${TX_SYNC_SECONDS.default}s`,
    aliases: { 0: 0 },
    group: 'Routing',
    help: 'Time for which eth_sendRawTransactionSync waits for a receipt if the call has no timeout',
    over: 'error 4, with the hash as its data',
  },
  txSyncTimeoutMaxMs: {
    flag: 'txsync-max-timeout',
    type: 'duration',
    default: `${TX_SYNC_SECONDS.max}s`,
    aliases: { 0: 0 },
    group: 'Routing',
    help: 'Longest timeout that a call of eth_sendRawTransactionSync may ask for',
    over: 'this timeout applies',
  },
  cacheBytes: {
    flag: 'cache-size',
    type: 'bytes',
    default: '32MiB',
    min: 0,
    group: 'Routing',
    help: "Size of the cache of responses, including the node's traces of recent blocks. One response may take half of it; 0 disables it",
    over: 'the least recently used entries are evicted',
  },
} as const satisfies OptionTable
