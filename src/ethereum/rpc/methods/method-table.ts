/**
 * The table of JSON-RPC methods: which role serves each one, what it reads, its cost class and its signature.
 *
 * Gateways, replicas, masters, metrics, the docs and `rpc.discover` all read this table. To add a method, add
 * a line here and a handler in `replica/rpc/methods`.
 * The methods that only nodes have are in `pass-through/table.ts`.
 */
import type { NeededPart } from '#ethereum/chain/part.ts'
import {
  alsoDoes,
  CALL_PATHS,
  type Classified,
  sameAs,
  type Workload,
  type BlockParam,
  PASS_THROUGH,
  type PassThroughMethod,
  STATE_CONTEXT,
} from '#ethereum/rpc/pass-through/table.ts'
import { signatureOf } from './signature.ts'

export interface Method extends Classified {
  /**
   * The role that serves the call first. A `master` forwards it to its node, and a `gateway`
   * returns the same result as a replica without querying one. Calls on a polled `filter` are served only by
   * gateways.
   */
  readonly where: 'replica' | 'master' | 'gateway' | 'filter'
  /**
   * The cost of a call, which decides where a replica runs it. A `light` call is bounded by one block or
   * account, and a `scan` grows with its parameters. Both may run on an RPC thread, which a `scan` shares
   * with other calls by taking turns. A `compute` call always runs on a compute thread.
   */
  readonly costClass: 'light' | 'scan' | 'compute'
  /**
   * Whether a master may forward the call to its node, for `pending` or for blocks older than
   * every replica's history.
   */
  readonly forwarded: boolean
  /** What a call reads. `server` depends on no block, `receipts` includes logs, and `all` is blocks and state. */
  readonly data: keyof typeof PARTS
  readonly traits: readonly Trait[]
  /** Whether the call is idempotent, so that a gateway may retry it on another replica if it is lost. */
  readonly repeatable: boolean
  /**
   * Signature and summary for docs/reference/methods.md and `rpc.discover`, as `name:type, name? → type: text` (see
   * signature.ts). The parameters that select a block follow from their types.
   */
  readonly about: `${string}→ ${string}: ${string}`
}

export type Trait =
  /** The result never changes, so a node may serve it if there is no replica. */
  | 'constant'
  /** It needs the keys of a node. */
  | 'signs'
  /** It returns a fee at the head, and has no block parameter. */
  | 'fee'
  /** It selects a block by the hash of one of its transactions. */
  | 'byTransaction'
  /**
   * It looks up a transaction that may be in no block. A node's result is rewritten as of the served head.
   */
  | 'lookup'
  /** The result may change when a transaction is sent. */
  | 'readsPool'
  /** The result depends on the head, whatever the parameters are. */
  | 'readsHead'
  /** Every block has a result, so null means that the server lacks the block. */
  | 'everyBlock'
  /** The result, or its first item, has the number of the selected block. */
  | 'namesBlock'
  /** The result is RLP, and is empty if there is none. */
  | 'raw'
  /** Only a replica with the state trie serves it. */
  | 'needsTrie'
  /** The result for a finalized block may still change, with the node's fees, limits or database. */
  | 'impermanent'
  /** It returns a page of a block range, with a `cursor` for its second parameter, and whether `more` follow. */
  | 'paged'
  /** It reads the branch that a reorg has removed, which only some replicas may have. */
  | 'revertsReorgs'
  /** It submits a transaction that may be included only while its conditions hold. */
  | 'conditional'

/** A row of the table, with the columns that follow from the others. */
export interface MethodInfo extends Method {
  /** The part of the chain that a replica must store to serve the method. */
  readonly part: NeededPart
  /** The parameters that select a block. */
  readonly blocks: readonly BlockParam[]
}

const PARTS = {
  server: 'headers',
  pool: 'headers',
  headers: 'headers',
  blocks: 'index',
  receipts: 'index',
  state: 'state',
  proofs: 'state',
  all: 'all',
} as const satisfies Record<string, NeededPart>

const read =
  (costClass: Method['costClass']) =>
  (workload: Workload, data: Method['data'], ...traits: Trait[]) =>
    ({ where: 'replica', costClass, workload, forwarded: true, repeatable: true, data, traits }) as const
const scan = read('scan')
const compute = read('compute')
const light = (data: Method['data'], ...traits: Trait[]) => read('light')('read', data, ...traits)
/**
 * Builds the row of a method about the replica itself. It is never forwarded, because a node would return a
 * different result.
 */
const own = (...traits: Trait[]) => ({ ...light('server', ...traits), forwarded: false }) as const
const gateway = { ...own(), where: 'gateway' } as const
/**
 * The row of a method on a polled filter. A gateway does not retry a lost poll: the caller's next poll
 * includes its results.
 */
const filter = { ...own(), where: 'filter', repeatable: false } as const
const pool = (...traits: Trait[]) => ({ ...light('pool', 'readsPool', ...traits), where: 'master' }) as const
const submission = (...traits: Trait[]) =>
  ({ ...pool(...traits), repeatable: false, ...sameAs('eth_sendRawTransaction') }) as const

export const METHODS = {
  web3_clientVersion: { ...own('constant'), about: '→ text: name and version of the server' },
  web3_sha3: { ...own('constant'), about: 'data:bytes → hash: Keccak-256 hash of the data' },
  net_listening: { ...own('constant'), about: '→ boolean: always true' },
  net_version: {
    ...own('constant'),
    about: "→ text: network id of the first master's node, in decimal",
  },
  net_peerCount: {
    ...light('server'),
    about: '→ quantity: peer count of the node; 0x0 on a standalone replica',
  },
  eth_chainId: { ...gateway, about: '→ quantity: chain id' },
  eth_blockNumber: { ...gateway, about: '→ quantity: number of the served head' },
  eth_syncing: {
    ...gateway,
    about: '→ object: `false`, or the served and the highest known block if the head lags or has stopped',
  },
  eth_accounts: { ...own('constant'), about: '→ address[]: always empty, because the cluster holds no keys' },
  eth_pendingTransactions: {
    ...light('pool', 'readsPool'),
    workload: 'dump',
    ...alsoDoes('txpool_content'),
    about:
      "→ Transaction[]: the node's list, which in geth covers only its own accounts; empty on a standalone replica",
  },
  eth_sign: { ...own('signs'), about: 'address, data:bytes → bytes: always fails with "unknown account"' },
  eth_signTransaction: { ...own('signs'), about: 'call → object: always fails with "unknown account"' },
  eth_sendTransaction: { ...own('signs'), about: 'call → hash: always fails with "unknown account"' },
  eth_resend: {
    ...own('signs'),
    about: 'call, gasPrice:quantity?, gas:quantity? → hash: always fails with "unknown account"',
  },
  eth_capabilities: {
    ...own('readsHead'),
    about: '→ object: block ranges for which state, logs, receipts and proofs are available',
  },
  eth_config: {
    ...light('server', 'readsHead'),
    about: '→ object: current, next and last fork configuration (EIP-7910)',
  },
  eth_getBalance: { ...light('state'), about: 'address, block? → quantity: balance in wei' },
  eth_getTransactionCount: { ...light('state'), about: 'address, block? → quantity: nonce of the account' },
  eth_getCode: { ...light('state'), about: 'address, block? → bytes: code of the account' },
  eth_getAccountInfo: {
    ...light('state'),
    ...alsoDoes('eth_getBalance', 'eth_getTransactionCount', 'eth_getCode'),
    about: 'address, block? → object: `balance`, `nonce` and `code` of the account',
  },
  eth_getStorageAt: {
    ...light('state'),
    about: 'address, slot, block? → bytes: 32-byte value of a storage slot',
  },
  eth_getStorageValues: {
    ...scan('read', 'state'),
    ...alsoDoes('eth_getStorageAt'),
    about: 'slots:object, block? → object: values of many slots, by address',
  },
  eth_getProof: {
    ...scan('read', 'proofs', 'needsTrie'),
    ...alsoDoes('eth_getBalance', 'eth_getTransactionCount', 'eth_getStorageAt'),
    about: 'address, slots:slot[], block? → object: account and slots with Merkle proofs',
  },
  eth_call: {
    ...scan('call', 'state'),
    calls: CALL_PATHS.single,
    about: 'call, block?, overrides:object?, blockOverrides:object? → bytes: output of a call',
  },
  eth_estimateGas: {
    ...scan('call', 'state'),
    calls: CALL_PATHS.single,
    about:
      'call, block?, overrides:object?, blockOverrides:object? → quantity: gas limit that a transaction needs',
  },
  eth_createAccessList: {
    ...scan('search', 'all', 'impermanent'),
    calls: CALL_PATHS.single,
    about: 'call, block?, overrides:object? → object: access list of a call, and the gas that it uses',
  },
  eth_simulateV1: {
    ...scan('simulation', 'state', 'needsTrie'),
    calls: CALL_PATHS.simulation,
    ...alsoDoes('eth_call'),
    about:
      'simulation:object, block? → object[]: simulated blocks on top of a block, with the result of each call',
  },
  eth_callMany: {
    ...compute('bundle', 'state'),
    calls: CALL_PATHS.bundles,
    ...alsoDoes('eth_call'),
    about:
      'bundles:object[], stateContext?, overrides:object? → object[]: a list for each bundle, with the `value` or `error` of each call in a sequence',
  },
  eth_baseFee: { ...light('headers', 'fee'), about: '→ quantity: base fee of the next block in wei' },
  eth_gasPrice: { ...scan('read', 'blocks', 'fee'), about: '→ quantity: suggested gas price in wei' },
  eth_maxPriorityFeePerGas: {
    ...scan('read', 'blocks', 'fee'),
    about: '→ quantity: suggested priority fee in wei',
  },
  eth_feeHistory: {
    ...scan('read', 'receipts', 'impermanent'),
    about:
      'blocks:quantity, newest:number, percentiles:decimal[]? → object: base fees, gas usage and priority fees of a block range',
  },
  eth_blobBaseFee: {
    ...light('headers', 'fee'),
    about: '→ quantity: blob base fee of the next block in wei',
  },
  eth_getBlockByNumber: {
    ...light('blocks', 'everyBlock', 'namesBlock'),
    about: 'number, full:boolean → Block?: block by number, with transaction hashes or full transactions',
  },
  eth_getBlockByHash: {
    ...light('blocks', 'everyBlock', 'namesBlock'),
    ...sameAs('eth_getBlockByNumber'),
    about: 'hash, full:boolean → Block?: block by hash, with transaction hashes or full transactions',
  },
  eth_getHeaderByNumber: {
    ...light('headers', 'everyBlock', 'namesBlock'),
    about: 'number → Header?: header by block number',
  },
  eth_getHeaderByHash: {
    ...light('headers', 'everyBlock', 'namesBlock'),
    ...sameAs('eth_getHeaderByNumber'),
    about: 'hash → Header?: header by block hash',
  },
  eth_getBlockTransactionCountByNumber: {
    ...light('blocks', 'everyBlock'),
    about: 'number → quantity?: transaction count by block number',
  },
  eth_getBlockTransactionCountByHash: {
    ...light('blocks', 'everyBlock'),
    ...sameAs('eth_getBlockTransactionCountByNumber'),
    about: 'hash → quantity?: transaction count by block hash',
  },
  eth_getUncleCountByBlockNumber: {
    ...light('blocks', 'everyBlock'),
    about: 'number → quantity?: uncle count by block number',
  },
  eth_getUncleCountByBlockHash: {
    ...light('blocks', 'everyBlock'),
    ...sameAs('eth_getUncleCountByBlockNumber'),
    about: 'hash → quantity?: uncle count by block hash',
  },
  eth_getUncleByBlockNumberAndIndex: {
    ...light('blocks'),
    about: 'number, index:quantity → Header?: uncle by block number and index',
  },
  eth_getUncleByBlockHashAndIndex: {
    ...light('blocks'),
    ...sameAs('eth_getUncleByBlockNumberAndIndex'),
    about: 'hash, index:quantity → Header?: uncle by block hash and index',
  },
  eth_getTransactionByHash: {
    ...light('blocks', 'lookup', 'readsPool', 'namesBlock'),
    about: 'hash → Transaction?: included or pending transaction by hash',
  },
  eth_getTransactionByBlockHashAndIndex: {
    ...light('blocks', 'namesBlock'),
    ...sameAs('eth_getTransactionByBlockNumberAndIndex'),
    about: 'hash, index:quantity → Transaction?: transaction by block hash and index',
  },
  eth_getTransactionByBlockNumberAndIndex: {
    ...light('blocks', 'namesBlock'),
    about: 'number, index:quantity → Transaction?: transaction by block number and index',
  },
  eth_getRawTransactionByHash: {
    ...light('blocks', 'lookup', 'readsPool', 'raw'),
    ...sameAs('eth_getTransactionByHash'),
    about: 'hash → bytes: raw signed transaction by hash',
  },
  eth_getRawTransactionByBlockHashAndIndex: {
    ...light('blocks', 'raw'),
    ...sameAs('eth_getTransactionByBlockNumberAndIndex'),
    about: 'hash, index:quantity → bytes: raw signed transaction by block hash and index',
  },
  eth_getRawTransactionByBlockNumberAndIndex: {
    ...light('blocks', 'raw'),
    ...sameAs('eth_getTransactionByBlockNumberAndIndex'),
    about: 'number, index:quantity → bytes: raw signed transaction by block number and index',
  },
  eth_getTransactionReceipt: {
    ...light('receipts', 'lookup', 'namesBlock'),
    about: 'hash → Receipt?: receipt of a transaction in a served block',
  },
  eth_getBlockReceipts: {
    ...light('receipts', 'everyBlock', 'namesBlock'),
    ...alsoDoes('eth_getTransactionReceipt'),
    about: 'block → Receipt[]?: all receipts of a block',
  },
  eth_getLogs: {
    ...scan('search', 'receipts', 'namesBlock'),
    about: 'filter → Log[]: logs of a block or of a range of blocks',
  },
  debug_getRawBlock: {
    ...light('blocks', 'everyBlock', 'raw'),
    ...alsoDoes('eth_getBlockByNumber'),
    about: 'block → bytes: RLP of a block',
  },
  debug_getRawHeader: {
    ...light('headers', 'everyBlock', 'raw'),
    ...alsoDoes('eth_getHeaderByNumber'),
    about: 'block → bytes: RLP of a header',
  },
  debug_getRawReceipts: {
    ...light('receipts', 'everyBlock', 'raw'),
    ...alsoDoes('eth_getBlockReceipts'),
    about: 'block → bytes[]?: receipts in their consensus encoding',
  },
  debug_getRawTransaction: {
    ...light('blocks', 'lookup', 'readsPool', 'raw'),
    ...alsoDoes('eth_getTransactionByHash'),
    about: 'hash → bytes: raw signed transaction by hash',
  },
  debug_traceCall: {
    ...compute('tracedCall', 'all'),
    calls: CALL_PATHS.single,
    ...alsoDoes('eth_call'),
    about: 'call, block?, options:object? → object: trace of a call',
  },
  debug_traceTransaction: {
    ...compute('replay', 'all', 'byTransaction'),
    about: 'hash, options:object? → object: trace of a transaction',
  },
  debug_traceBlockByNumber: {
    ...compute('replay', 'all'),
    ...alsoDoes('debug_traceTransaction'),
    about: 'number, options:object? → object[]: trace of each transaction, by block number',
  },
  debug_traceBlockByHash: {
    ...compute('replay', 'all'),
    ...sameAs('debug_traceBlockByNumber'),
    about: 'hash, options:object? → object[]: trace of each transaction, by block hash',
  },
  debug_traceBlock: {
    ...compute('unbounded', 'all'),
    ...alsoDoes('debug_traceBlockByNumber', 'debug_traceCall'),
    about:
      'rlp:bytes, options:object? → object[]: trace of each transaction in an RLP block whose parent is known',
  },
  debug_traceBadBlock: {
    ...light('server'),
    workload: 'replay',
    ...alsoDoes('debug_traceBlockByNumber'),
    about: 'hash, options:object? → object[]: trace of each transaction in a block that a node has rejected',
  },
  debug_intermediateRoots: {
    ...light('all'),
    workload: 'dump',
    about: 'hash, options:object? → hash[]: the state root after each transaction of a block, from a node',
  },
  trace_block: {
    ...compute('replay', 'all', 'everyBlock', 'namesBlock'),
    ...sameAs('debug_traceBlockByNumber'),
    about: "block → object[]: call and reward traces of a block, in Parity's format",
  },
  trace_transaction: {
    ...compute('replay', 'all', 'byTransaction', 'namesBlock'),
    ...sameAs('debug_traceTransaction'),
    about: 'hash → object[]?: call traces of a transaction',
  },
  trace_get: {
    ...compute('replay', 'all', 'byTransaction', 'namesBlock'),
    ...sameAs('debug_traceTransaction'),
    about: 'hash, index:quantity[] → object?: one call trace of a transaction',
  },
  trace_filter: {
    ...compute('replay', 'all', 'namesBlock'),
    ...alsoDoes('debug_traceBlockByNumber'),
    about: 'filter:traceFilter → object[]: call traces in a block range, filtered by sender and recipient',
  },
  trace_call: {
    ...compute('unbounded', 'state'),
    calls: CALL_PATHS.single,
    ...sameAs('debug_traceCall'),
    about:
      'call, types:text[], block?, overrides:object?, blockOverrides:object? → object: call traces and state diff of a call',
  },
  trace_callMany: {
    ...compute('unbounded', 'state'),
    calls: CALL_PATHS.pairs,
    ...alsoDoes('debug_traceCall'),
    about:
      'calls:object[], block?, overrides:object?, blockOverrides:object? → object[]: call traces and state diffs of a sequence of calls',
  },
  trace_replayTransaction: {
    ...compute('replay', 'all', 'byTransaction'),
    ...sameAs('debug_traceTransaction'),
    about: 'hash, types:text[] → object: call traces and state diff of a transaction',
  },
  trace_replayBlockTransactions: {
    ...compute('replay', 'all'),
    ...sameAs('debug_traceBlockByNumber'),
    about: 'block, types:text[] → object[]?: call traces and state diff of each transaction in a block',
  },
  eth_sendRawTransaction: {
    ...submission(),
    about: 'transaction:bytes → hash: submits a signed transaction to the nodes',
  },
  eth_sendRawTransactionSync: {
    ...submission(),
    forwarded: false,
    about:
      'transaction:bytes, timeoutMs:decimal? → Receipt: submits a signed transaction and waits until it is in a served block',
  },
  eth_sendRawTransactionConditional: {
    ...submission('conditional'),
    about:
      'transaction:bytes, conditions:object → hash: submits a signed transaction once, with its conditions (ERC-7796)',
  },
  bor_sendRawTransactionConditional: {
    ...submission('conditional'),
    about: "transaction:bytes, conditions:object → hash: the same under Polygon's name (PIP-15)",
  },
  base_sendRawTransactionValidity: {
    ...submission('conditional'),
    about: "transaction:bytes, validity:object → hash: the same with Base's validity predicates",
  },
  eth_fillTransaction: {
    ...scan('call', 'all', 'readsPool'),
    ...alsoDoes('eth_estimateGas'),
    about: 'call → object: a transaction with nonce, gas and fees, ready to be signed',
  },
  eth_newFilter: { ...filter, ...sameAs('eth_getLogs'), about: 'filter → quantity: id of a new log filter' },
  eth_newBlockFilter: { ...filter, about: '→ quantity: id of a new block filter' },
  eth_newPendingTransactionFilter: {
    ...filter,
    about: 'full:boolean? → quantity: id of a new pending transaction filter',
  },
  eth_getFilterChanges: {
    ...filter,
    about: 'id:quantity → object[]: logs, block hashes or transactions since the last poll',
  },
  eth_getFilterLogs: {
    ...filter,
    ...sameAs('eth_getLogs'),
    about: 'id:quantity → Log[]: all logs that match the filter',
  },
  eth_uninstallFilter: { ...filter, about: 'id:quantity → boolean: whether the filter existed' },
  txpool_status: { ...pool(), about: '→ object: number of pending and queued transactions' },
  txpool_content: {
    ...pool(),
    workload: 'dump',
    off: 'pool',
    ...alsoDoes('txpool_contentFrom'),
    about: '→ object: all transactions in the pool, by sender and nonce; off by default',
  },
  txpool_contentFrom: { ...pool(), about: 'address → object: transactions of one sender in the pool' },
  txpool_inspect: {
    ...pool(),
    workload: 'dump',
    off: 'pool',
    ...sameAs('txpool_content'),
    about: '→ object: one-line summary of each transaction in the pool; off by default',
  },
  drover_status: {
    ...own('readsHead'),
    about:
      '→ object: cluster, feed position, oldest state, and the served, safe, finalized and verified blocks',
  },
  drover_getBlockDelta: {
    ...light('state'),
    forwarded: false,
    about: 'block → object?: accounts and slots that a block changed, with their new values',
  },
  drover_getStateChanges: {
    ...scan('search', 'state', 'readsHead', 'paged', 'revertsReorgs'),
    forwarded: false,
    ...alsoDoes('drover_getBlockDelta', 'eth_getBalance', 'eth_getTransactionCount', 'eth_getStorageAt'),
    about:
      'filter:stateFilter, cursor:text?, limit:quantity? → object: a page of the `changes` of accounts and slots, its `cursor`, and whether `more` follow',
  },
  drover_getStorageRange: {
    ...compute('dump', 'state'),
    forwarded: false,
    ...alsoDoes('eth_getStorageAt'),
    about:
      'address, start:slot?, limit:quantity?, block? → object: `storage` in the order of its keys, and the `next` start or null',
  },
  drover_callWithNearestRules: {
    ...compute('call', 'state'),
    forwarded: false,
    ...alsoDoes('eth_call', 'eth_estimateGas'),
    about:
      'method:text, params:object[] → bytes: `eth_call` or `eth_estimateGas` under rules that are not trusted. The result may be wrong, and is only for `drover compare`',
  },
  drover_portableCall: {
    ...compute('call', 'state'),
    forwarded: false,
    ...alsoDoes('eth_call', 'eth_estimateGas'),
    about:
      'method:text, params:object[] → bytes: `eth_call` or `eth_estimateGas` as a portable call, where those are not enabled. The result may be wrong, and is only for `drover compare`',
  },
  drover_getLogs: {
    ...scan('search', 'receipts', 'readsHead', 'paged', 'revertsReorgs'),
    forwarded: false,
    ...sameAs('eth_getLogs'),
    about:
      'filter, cursor:text?, limit:quantity? → object: a page of `logs` of any range, its `cursor`, and whether `more` follow',
  },
  drover_transactionStatus: {
    ...light('blocks', 'lookup', 'readsPool', 'readsHead'),
    about: 'hash → object: whether a transaction is included, pending, replaced, dropped or unknown',
  },
  drover_sendPrivateRawTransaction: {
    ...submission(),
    forwarded: false,
    about:
      "transaction:bytes → hash: submits a signed transaction only to the gateway's private relays, never to a public pool",
  },
  rpc_modules: { ...own(), about: '→ object: namespaces with their versions' },
  'rpc.discover': { ...own(), about: '→ object: this list as an OpenRPC document' },
} as const satisfies Record<string, Method>

/** The namespaces common to all chains, with the version that geth reports for all of its own. */
export const MODULES = Object.fromEntries(
  Object.keys(METHODS)
    .filter((name) => name.includes('_') && !/^(bor|base)_/.test(name))
    .map((name) => [name.split('_')[0], '1.0']),
)

const BY_NAME: ReadonlyMap<string, MethodInfo> = new Map([
  ...[...PASS_THROUGH].map(([name, method]) => [name, passedThrough(method)] as const),
  ...Object.entries<Method>(METHODS).map(
    ([name, method]) =>
      [name, { ...method, part: PARTS[method.data], blocks: blockParamsOf(method) }] as const,
  ),
])

/**
 * Looks up a method by name, here and in the table of the methods that only nodes have. Returns undefined if
 * neither has it.
 */
export function methodOf(name: string): MethodInfo | undefined {
  return BY_NAME.get(name)
}

/** Returns whether a method has a trait. One that is in neither table has none. */
export function hasTrait(name: string, trait: Trait): boolean {
  return BY_NAME.get(name)?.traits.includes(trait) === true
}

/** Returns true if a method submits transactions. It need not be in the table. */
export function isSend(method: string): boolean {
  return /^(eth|bor|drover)_send/.test(method)
}

/** Returns true for the methods of the table that submit one signed transaction. */
export function isSubmission(name: string): boolean {
  const method = BY_NAME.get(name)
  return method?.where === 'master' && !method.repeatable
}

/**
 * Converts the row of a method that only nodes have. Such a method needs only headers, so that any replica
 * can look up the call's blocks before the call is forwarded.
 */
function passedThrough(method: PassThroughMethod): MethodInfo {
  const { blocks, readsHead, data = blocks.length > 0 || readsHead ? 'state' : 'server' } = method
  const traits: Trait[] = (['readsHead', 'readsPool', 'everyBlock', 'raw', 'impermanent'] as const).filter(
    (name) => method[name],
  )
  return {
    ...light(data, ...traits),
    ...method,
    part: 'headers',
    about: '→ object: served by a node',
  }
}

/** Derives the parameters that select a block from a method's signature. */
function blockParamsOf({ about, data, traits, workload }: Method): BlockParam[] {
  const by = traits.includes('byTransaction') || traits.includes('lookup') ? 'transaction' : 'block'
  const params = data === 'server' ? [] : signatureOf({ about }).params

  return params.flatMap(({ type, mayBeNull }, index): BlockParam[] => {
    const end = (field: string, fallback: 'latest' | 'earliest'): BlockParam => ({
      index,
      by,
      field,
      fallback,
    })

    if (type === 'stateContext') return [STATE_CONTEXT]
    if (type === 'filter' || type === 'stateFilter')
      return [end('fromBlock', 'latest'), end('toBlock', 'latest')]
    if (type === 'traceFilter') return [end('fromBlock', 'earliest'), end('toBlock', 'latest')]
    if (type === 'hash') return [{ index, by, isHashOnly: true }]
    if (type !== 'block' && type !== 'number') return []

    // Decide whether a block may be sent to a node as `{ blockHash }`. It may not if the result is RLP, which
    // does not show whether the node knows the hash. Nor may it for a trace of mined transactions, because
    // geth's trace_* selects blocks only by number.
    const takesHash = type === 'block' && !traits.includes('raw') && workload !== 'replay'
    return [{ index, by, takesHash, ...(mayBeNull && { fallback: 'latest' }) }]
  })
}
