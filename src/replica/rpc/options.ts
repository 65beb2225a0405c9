/** Options of `drover replica`. */
import { type Part, PARTS } from '#chain/part.ts'
import { memoryOptions } from '#io/memory-guard.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'
import { gateOptions } from '#rpc/gate.ts'

export const replicaOptions = {
  id: {
    flag: 'id',
    type: 'text',
    default: 'replica-1',
    value: 'NAME',
    help: 'name of this replica, unique in its cluster',
  },
  genesisPath: {
    flag: 'genesis',
    type: 'text',
    value: 'FILE',
    help: "the chain's genesis.json in geth's format; not needed if the feed began at a block of a living client",
  },
  chainId: {
    flag: 'chain-id',
    type: 'integer',
    min: 1,
    max: Number.MAX_SAFE_INTEGER,
    help: 'id of the chain; only needed for a feed on Kafka if there is no --genesis',
  },
  dataPath: { flag: 'datadir', type: 'text', required: true, value: 'DIR', help: 'where the store is kept' },
  feed: {
    flag: 'feed',
    type: 'text',
    value: 'ADDRESS',
    help: 'host:port or unix:PATH of the feed host, or kafka://HOST:PORT[,HOST:PORT]/CLUSTER; required without --join',
  },
  host: { flag: 'host', type: 'text', default: '127.0.0.1', help: 'where HTTP listens' },
  port: {
    flag: 'port',
    type: 'integer',
    default: '8555',
    min: 0,
    max: 65_535,
    help: 'port of HTTP (0: any)',
  },
  link: {
    flag: 'link',
    type: 'text',
    default: '127.0.0.1:8556',
    value: 'ADDRESS',
    help: 'host:port or unix:PATH where gateways connect',
  },
  rpcThreads: {
    flag: 'rpc-threads',
    type: 'integer',
    default: '0',
    min: 0,
    max: 64,
    help: 'threads that answer, on one HTTP port; each has its own link, at the next port or socket name after --link (0: half the cores, at most 8)',
  },
  computeThreads: {
    flag: 'compute-threads',
    type: 'integer',
    default: '1',
    min: 0,
    max: 64,
    help: 'threads of low priority for calls that take more than 3 ms (0: answer threads run them, which delays other requests)',
  },
  masters: {
    flag: 'masters',
    type: 'list',
    default: '',
    value: 'ADDRESS,…',
    help: "link addresses of the masters, for a feed that began at a living client's block: state from before it is fetched once and kept",
  },
  drainNoticeMs: {
    flag: 'drain-delay',
    type: 'duration',
    default: '1s',
    min: 0,
    max: 300_000,
    help: 'how long a draining replica still takes new requests, so that load balancers notice /ready',
  },
  trie: {
    flag: 'trie',
    type: 'switch',
    help: "keep a state trie: every block's state root is proven before it is served, and eth_getProof and eth_simulateV1 answer within the horizon; decided when the store is made",
  },
  horizon: {
    flag: 'state-history',
    type: 'horizon',
    default: '128',
    min: 128,
    max: 1_000_000_000,
    help: 'how far back state can be read: a number of blocks, a time of the chain (12h, 30d), a size of history (20GB), or all; always back to the finalized block',
  },
  verify: {
    flag: 'verify',
    type: 'choice',
    choices: ['digest', 'strict'],
    default: 'digest',
    help: 'digest: header hash, parent and digests of each frame; strict: all roots of its header too',
  },
  prove: {
    flag: 'proof-level',
    type: 'choice',
    choices: ['none', 'receipts', 'agreed', 'root'],
    default: 'receipts',
    help: 'the level of proof from which a block counts as verified',
  },
  staleAfterMs: {
    flag: 'stale-after',
    type: 'duration',
    default: '5m',
    min: 5_000,
    max: 604_800_000,
    help: 'how long the feed may be silent before this replica tells gateways and load balancers not to ask it',
  },
  feedRetentionMinMs: {
    flag: 'min-feed-retention',
    type: 'duration',
    default: '1h',
    help: 'warn if the feed would drop records that this replica needs after it was stopped for this long',
  },
  serve: {
    flag: 'serve',
    type: 'choice',
    choices: ['all', 'state', 'index', 'verified', 'verified,state', 'verified,index'],
    default: 'all',
    value: 'WHAT',
    help: 'the part that it holds: all, state (accounts, calls) or index (blocks, receipts, logs). With verified, alone or as verified,PART, it serves no block above the verified one',
  },
  callGasMax: {
    flag: 'rpc-gas-cap',
    type: 'integer',
    default: '50000000',
    min: 21_000,
    max: 10_000_000_000,
    help: 'gas that a call, an estimate or a whole eth_simulateV1 may use',
    over: 'a call that asks for more gets so much',
    unit: 'gas',
  },
  callTimeMaxMs: {
    flag: 'rpc-evm-timeout',
    type: 'duration',
    default: '5s',
    min: 10,
    max: 300_000,
    help: 'how long one call may run',
    over: 'the call is ended with -32002',
  },
  cacheBytes: {
    flag: 'cache-size',
    type: 'bytes',
    default: '64MiB',
    min: 0,
    help: 'encoded blocks and receipts that each answer thread keeps; 0 keeps none',
    over: 'those that were not asked for the longest are dropped',
  },
  bodyBytesMax: {
    flag: 'max-request-size',
    type: 'bytes',
    default: '5MiB',
    min: 1_024,
    help: 'largest request body',
    over: 'refused with 413',
  },
  ...gateOptions,
  ...memoryOptions,
} as const satisfies OptionTable

export type ReplicaOptions = OptionValues<typeof replicaOptions>

/** The two things that `--serve` says. */
export function servingOf({ serve }: { readonly serve: string }): {
  serve: 'eager' | 'verified'
  holds: Part
} {
  const words = serve.split(',')
  return {
    serve: words.includes('verified') ? 'verified' : 'eager',
    holds: PARTS.find((part) => words.includes(part)) ?? 'all',
  }
}
