/**
 * The table of JSON-RPC methods: which role serves each one, its cost class and its signature.
 *
 * Gateways, replicas, masters, metrics, the docs and `rpc.discover` all read this table. To add a method, add
 * a line here and a handler in `replica/rpc/methods`.
 * The methods that only execution clients have are in `pass-through/table.ts`.
 */
import { PASS_THROUGH } from './pass-through/table.ts'

export interface Method {
  /**
   * The role that serves the call first. A `master` forwards it to its execution client, and a `gateway`
   * returns the same result as a replica without querying one. Calls on a polled `filter` are served only by
   * gateways.
   */
  readonly where: 'replica' | 'master' | 'gateway' | 'filter'
  /**
   * The cost of a call, which decides where a replica runs it. A `light` call is bounded by one block or
   * account, and a `scan` grows with its parameters. Both may run on an RPC thread, which a `scan`
   * shares with other calls by taking turns. A `compute` call always runs on a compute worker.
   */
  readonly costClass: 'light' | 'scan' | 'compute'
  /**
   * Whether a master may forward the call to its execution client, for `pending` or for blocks older than
   * every replica's history.
   */
  readonly forwarded: boolean
  /**
   * The parameter that selects a block. `number` accepts a tag or number, `hash` also accepts a hash
   * (EIP-1898), and `range` is a filter with a block range. A `stateContext` is not listed here.
   */
  readonly block?: { readonly index: number; readonly by: 'number' | 'hash' | 'range' }
  /** Whether the call is idempotent, so that a gateway may retry it on another replica if it is lost. */
  readonly repeatable: boolean
  /**
   * Signature and summary for docs/reference/methods.md and `rpc.discover`, as `name:type, name? → type: text` (see
   * signature.ts).
   */
  readonly about: `${string}→ ${string}: ${string}`
}

const light = { where: 'replica', costClass: 'light', forwarded: true, repeatable: true } as const
const scan = { ...light, costClass: 'scan' } as const
const compute = { ...light, costClass: 'compute' } as const
/** Methods about the replica or the chain's rules. An execution client would return a different result. */
const own = { ...light, forwarded: false } as const
/** The parameter at `index` is a tag, number or hash (EIP-1898). */
const at = (index: number) => ({ block: { index, by: 'hash' } }) as const
/** The first parameter is a tag or number, but not a hash. */
const byNumber = { block: { index: 0, by: 'number' } } as const
const gateway = { ...own, where: 'gateway' } as const
/** Only the caller may retry a lost poll. The next poll includes the results of the lost one. */
const filter = { ...own, where: 'filter', repeatable: false } as const
const pool = { ...light, where: 'master' } as const
const submission = { ...pool, repeatable: false } as const

export const METHODS = {
  web3_clientVersion: { ...own, about: '→ text: name and version of the server' },
  web3_sha3: { ...own, about: 'data:bytes → hash: Keccak-256 hash of the data' },
  net_listening: { ...own, about: '→ boolean: always true' },
  net_version: { ...own, about: "→ text: network id of the first master's execution client, in decimal" },
  net_peerCount: {
    ...light,
    about: '→ quantity: peer count of the execution client; 0x0 on a standalone replica',
  },
  eth_chainId: { ...gateway, about: '→ quantity: chain id' },
  eth_blockNumber: { ...gateway, about: '→ quantity: number of the served head' },
  eth_syncing: {
    ...gateway,
    about: '→ object: `false`, or the served and the highest known block if the head lags or has stopped',
  },
  eth_accounts: { ...own, about: '→ address[]: always empty, because the cluster holds no keys' },
  eth_pendingTransactions: {
    ...light,
    about:
      "→ Transaction[]: the execution client's list, which in geth covers only its own accounts; empty on a standalone replica",
  },
  eth_sign: { ...own, about: 'address, data:bytes → bytes: always fails with "unknown account"' },
  eth_signTransaction: { ...own, about: 'call → object: always fails with "unknown account"' },
  eth_sendTransaction: { ...own, about: 'call → hash: always fails with "unknown account"' },
  eth_resend: {
    ...own,
    about: 'call, gasPrice:quantity?, gas:quantity? → hash: always fails with "unknown account"',
  },
  eth_capabilities: {
    ...own,
    about: '→ object: block ranges for which state, logs, receipts and proofs are available',
  },
  eth_config: { ...light, about: '→ object: current, next and last fork configuration (EIP-7910)' },
  eth_getBalance: { ...light, ...at(1), about: 'address, block? → quantity: balance in wei' },
  eth_getTransactionCount: { ...light, ...at(1), about: 'address, block? → quantity: nonce of the account' },
  eth_getCode: { ...light, ...at(1), about: 'address, block? → bytes: code of the account' },
  eth_getAccountInfo: {
    ...light,
    ...at(1),
    about: 'address, block? → object: `balance`, `nonce` and `code` of the account',
  },
  eth_getStorageAt: {
    ...light,
    ...at(2),
    about: 'address, slot, block? → bytes: 32-byte value of a storage slot',
  },
  eth_getStorageValues: {
    ...scan,
    ...at(1),
    about: 'slots:object, block? → object: values of many slots, by address',
  },
  eth_getProof: {
    ...scan,
    ...at(2),
    about: 'address, slots:slot[], block? → object: account and slots with Merkle proofs',
  },
  eth_call: {
    ...scan,
    ...at(1),
    about: 'call, block?, overrides:object?, blockOverrides:object? → bytes: output of a call',
  },
  eth_estimateGas: {
    ...scan,
    ...at(1),
    about:
      'call, block?, overrides:object?, blockOverrides:object? → quantity: gas limit that a transaction needs',
  },
  eth_createAccessList: {
    ...scan,
    ...at(1),
    about: 'call, block?, overrides:object? → object: access list of a call, and the gas that it uses',
  },
  eth_simulateV1: {
    ...scan,
    ...at(1),
    about:
      'simulation:object, block? → object[]: simulated blocks on top of a block, with the result of each call',
  },
  eth_callMany: {
    ...compute,
    about:
      'bundles:object[], stateContext?, overrides:object? → object[]: a list for each bundle, with the `value` or `error` of each call in a sequence',
  },
  eth_baseFee: { ...light, about: '→ quantity: base fee of the next block in wei' },
  eth_gasPrice: { ...scan, about: '→ quantity: suggested gas price in wei' },
  eth_maxPriorityFeePerGas: { ...scan, about: '→ quantity: suggested priority fee in wei' },
  eth_feeHistory: {
    ...scan,
    block: { index: 1, by: 'number' },
    about:
      'blocks:quantity, newest:number, percentiles:decimal[]? → object: base fees, gas usage and priority fees of a block range',
  },
  eth_blobBaseFee: { ...light, about: '→ quantity: blob base fee of the next block in wei' },
  eth_getBlockByNumber: {
    ...light,
    ...byNumber,
    about: 'number, full:boolean → Block?: block by number, with transaction hashes or full transactions',
  },
  eth_getBlockByHash: {
    ...light,
    about: 'hash, full:boolean → Block?: block by hash, with transaction hashes or full transactions',
  },
  eth_getHeaderByNumber: { ...light, ...byNumber, about: 'number → Header?: header by block number' },
  eth_getHeaderByHash: { ...light, about: 'hash → Header?: header by block hash' },
  eth_getBlockTransactionCountByNumber: {
    ...light,
    ...byNumber,
    about: 'number → quantity?: transaction count by block number',
  },
  eth_getBlockTransactionCountByHash: {
    ...light,
    about: 'hash → quantity?: transaction count by block hash',
  },
  eth_getUncleCountByBlockNumber: {
    ...light,
    ...byNumber,
    about: 'number → quantity?: uncle count by block number',
  },
  eth_getUncleCountByBlockHash: { ...light, about: 'hash → quantity?: uncle count by block hash' },
  eth_getUncleByBlockNumberAndIndex: {
    ...light,
    ...byNumber,
    about: 'number, index:quantity → Header?: uncle by block number and index',
  },
  eth_getUncleByBlockHashAndIndex: {
    ...light,
    about: 'hash, index:quantity → Header?: uncle by block hash and index',
  },
  eth_getTransactionByHash: {
    ...light,
    about: 'hash → Transaction?: included or pending transaction by hash',
  },
  eth_getTransactionByBlockHashAndIndex: {
    ...light,
    about: 'hash, index:quantity → Transaction?: transaction by block hash and index',
  },
  eth_getTransactionByBlockNumberAndIndex: {
    ...light,
    ...byNumber,
    about: 'number, index:quantity → Transaction?: transaction by block number and index',
  },
  eth_getRawTransactionByHash: { ...light, about: 'hash → bytes: raw signed transaction by hash' },
  eth_getRawTransactionByBlockHashAndIndex: {
    ...light,
    about: 'hash, index:quantity → bytes: raw signed transaction by block hash and index',
  },
  eth_getRawTransactionByBlockNumberAndIndex: {
    ...light,
    ...byNumber,
    about: 'number, index:quantity → bytes: raw signed transaction by block number and index',
  },
  eth_getTransactionReceipt: {
    ...light,
    about: 'hash → Receipt?: receipt of a transaction in a served block',
  },
  eth_getBlockReceipts: { ...light, ...at(0), about: 'block → Receipt[]?: all receipts of a block' },
  eth_getLogs: {
    ...scan,
    block: { index: 0, by: 'range' },
    about: 'filter → Log[]: logs of a block or of a range of blocks',
  },
  debug_getRawBlock: { ...light, about: 'block → bytes: RLP of a block' },
  debug_getRawHeader: { ...light, about: 'block → bytes: RLP of a header' },
  debug_getRawReceipts: { ...light, about: 'block → bytes[]?: receipts in their consensus encoding' },
  debug_getRawTransaction: { ...light, about: 'hash → bytes: raw signed transaction by hash' },
  debug_traceCall: {
    ...compute,
    ...at(1),
    about: 'call, block?, options:object? → object: trace of a call',
  },
  debug_traceTransaction: {
    ...compute,
    about: 'hash, options:object? → object: trace of a transaction',
  },
  debug_traceBlockByNumber: {
    ...compute,
    ...byNumber,
    about: 'number, options:object? → object[]: trace of each transaction, by block number',
  },
  debug_traceBlockByHash: {
    ...compute,
    about: 'hash, options:object? → object[]: trace of each transaction, by block hash',
  },
  debug_traceBlock: {
    ...compute,
    about:
      'rlp:bytes, options:object? → object[]: trace of each transaction in an RLP block whose parent is known',
  },
  debug_traceBadBlock: {
    ...light,
    about:
      'hash, options:object? → object[]: trace of each transaction in a block that an execution client has rejected',
  },
  debug_intermediateRoots: {
    ...light,
    about:
      'hash, options:object? → hash[]: the state root after each transaction of a block, from an execution client',
  },
  trace_block: {
    ...compute,
    ...at(0),
    about: "block → object[]: call and reward traces of a block, in Parity's format",
  },
  trace_transaction: { ...compute, about: 'hash → object[]?: call traces of a transaction' },
  trace_get: {
    ...compute,
    about: 'hash, index:quantity[] → object?: the call trace at one position in the traces of a transaction',
  },
  trace_filter: {
    ...compute,
    block: { index: 0, by: 'range' },
    about: 'filter:traceFilter → object[]: call traces in a block range, filtered by sender and recipient',
  },
  trace_call: {
    ...compute,
    ...at(2),
    about:
      'call, types:text[], block?, overrides:object?, blockOverrides:object? → object: call traces and state diff of a call',
  },
  trace_callMany: {
    ...compute,
    ...at(1),
    about: 'calls:object[], block? → object[]: call traces and state diffs of a sequence of calls',
  },
  trace_replayTransaction: {
    ...compute,
    about: 'hash, types:text[] → object: call traces and state diff of a transaction',
  },
  trace_replayBlockTransactions: {
    ...compute,
    ...at(0),
    about: 'block, types:text[] → object[]?: call traces and state diff of each transaction in a block',
  },
  eth_sendRawTransaction: {
    ...submission,
    about: 'transaction:bytes → hash: submits a signed transaction to the execution clients of all masters',
  },
  eth_sendRawTransactionSync: {
    ...submission,
    forwarded: false,
    about:
      'transaction:bytes, timeoutMs:decimal? → Receipt: submits a signed transaction and waits until it is in a served block',
  },
  eth_sendRawTransactionConditional: {
    ...submission,
    about:
      'transaction:bytes, conditions:object → hash: submits a signed transaction once, with its conditions (ERC-7796)',
  },
  bor_sendRawTransactionConditional: {
    ...submission,
    about: "transaction:bytes, conditions:object → hash: the same under Polygon's name (PIP-15)",
  },
  eth_fillTransaction: {
    ...scan,
    about: 'call → object: a transaction with nonce, gas and fees, ready to be signed',
  },
  eth_newFilter: { ...filter, about: 'filter → quantity: id of a new log filter' },
  eth_newBlockFilter: { ...filter, about: '→ quantity: id of a new block filter' },
  eth_newPendingTransactionFilter: {
    ...filter,
    about: 'full:boolean? → quantity: id of a new pending transaction filter',
  },
  eth_getFilterChanges: {
    ...filter,
    about: 'id:quantity → object[]: logs, block hashes or transactions since the last poll',
  },
  eth_getFilterLogs: { ...filter, about: 'id:quantity → Log[]: all logs that match the filter' },
  eth_uninstallFilter: { ...filter, about: 'id:quantity → boolean: whether the filter existed' },
  txpool_status: { ...pool, about: '→ object: number of pending and queued transactions' },
  txpool_content: { ...pool, about: '→ object: all transactions in the pool, by sender and nonce' },
  txpool_contentFrom: { ...pool, about: 'address → object: transactions of one sender in the pool' },
  txpool_inspect: { ...pool, about: '→ object: one-line summary of each transaction in the pool' },
  drover_status: {
    ...own,
    about:
      '→ object: cluster, feed position, oldest state, and the served, safe, finalized and verified blocks',
  },
  drover_getBlockDelta: {
    ...own,
    ...at(0),
    about: 'block → object?: accounts and slots that a block changed, with their new values',
  },
  drover_getStorageRange: {
    ...own,
    ...at(3),
    costClass: 'compute',
    about:
      'address, start:slot?, limit:quantity?, block? → object: `storage` in the order of its keys, and the `next` start or null',
  },
  drover_callWithNearestRules: {
    ...own,
    costClass: 'compute',
    about:
      'method:text, params:object[] → bytes: `eth_call` or `eth_estimateGas` under rules that are not trusted. The result may be wrong, and is only for `drover compare`',
  },
  drover_getLogs: {
    ...own,
    costClass: 'scan',
    about:
      'filter, cursor:text?, limit:quantity? → object: a page of `logs` of any range, its `cursor`, and whether `more` follow',
  },
  drover_transactionStatus: {
    ...light,
    about: 'hash → object: whether a transaction is included, pending, replaced, dropped or unknown',
  },
  drover_sendPrivateRawTransaction: {
    ...submission,
    forwarded: false,
    about:
      "transaction:bytes → hash: submits a signed transaction only to the gateway's private relays, never to a public pool",
  },
  rpc_modules: { ...own, about: '→ object: namespaces with their versions' },
  'rpc.discover': { ...own, about: '→ object: this list as an OpenRPC document' },
} as const satisfies Record<string, Method>

/** The namespaces common to all chains, with the version that geth reports for all of its own. */
export const MODULES = Object.fromEntries(
  Object.keys(METHODS)
    .filter((name) => name.includes('_') && !name.startsWith('bor_'))
    .map((name) => [name.split('_')[0], '1.0']),
)

/** A replica only pins such a call, and then has it forwarded. */
const passedThrough: Method = { ...light, about: '→ object: served by an execution client' }

const BY_NAME: ReadonlyMap<string, Method> = new Map([
  ...[...PASS_THROUGH.keys()].map((name) => [name, passedThrough] as const),
  ...Object.entries<Method>(METHODS),
])

/** Looks up a method by name, here and in the pass-through table. Returns undefined if neither has it. */
export function methodOf(name: string): Method | undefined {
  return BY_NAME.get(name)
}

/** Returns true if a method submits transactions. It need not be in the table. */
export function isSend(method: string): boolean {
  return /^(eth|bor|drover)_send/.test(method)
}

/** Returns true if a method submits a transaction that may be included only while its conditions hold. */
export function isConditionalSend(method: string): boolean {
  return method === 'eth_sendRawTransactionConditional' || method === 'bor_sendRawTransactionConditional'
}
