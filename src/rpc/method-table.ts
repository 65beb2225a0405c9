/**
 * Every method that exists, how it is answered, and what it is. Gateway, replica, master, metrics, docs and rpc.discover read this one
 * table: a new method is one line here and one handler in `replica/rpc/methods`.
 */
export interface Method {
  /**
   * The role that answers first. A `master` passes the call to its execution client; a `gateway` gives the
   * same answer as a replica without asking one. Calls about a polled `filter` are for gateways alone.
   */
  readonly where: 'replica' | 'master' | 'gateway' | 'filter'
  /**
   * The cost of a call, which decides where a replica runs it. A `light` call is bounded by one block or
   * account; a `scan` grows with its parameters. Both start in an answer thread, and move to a compute thread
   * when their `pace()` says so. A `compute` call starts in a compute thread.
   */
  readonly lane: 'light' | 'scan' | 'compute'
  /**
   * A master may pass the call to its execution client, for `pending` or for blocks below the horizon of
   * every replica.
   */
  readonly forwarded: boolean
  /**
   * Where the parameters name blocks: a tag or a number, by `hash` also a hash (EIP-1898), and a `range` is a
   * filter of logs.
   */
  readonly block?: { readonly index: number; readonly by: 'number' | 'hash' | 'range' }
  /** The gateway may retry a lost call at another replica, because the call changes nothing. */
  readonly repeatable: boolean
  /** Parameters, result and what it is, for docs/rpc.md and rpc.discover: `name:type, name? → type: text` (see signature.ts). */
  readonly about: `${string}→ ${string}: ${string}`
}

const light = { where: 'replica', lane: 'light', forwarded: true, repeatable: true } as const
const scan = { ...light, lane: 'scan' } as const
const compute = { ...light, lane: 'compute' } as const
/** Methods about the replica or the chain's rules. An execution client would give another answer. */
const own = { ...light, forwarded: false } as const
/** These take a hash too (EIP-1898), at this position. */
const at = (index: number) => ({ block: { index, by: 'hash' } }) as const
/** These take a number or a tag alone. */
const byNumber = { block: { index: 0, by: 'number' } } as const
const gateway = { ...own, where: 'gateway' } as const
/** Only the user may retry a lost poll. The next poll includes the results of the lost one. */
const filter = { ...own, where: 'filter', repeatable: false } as const
const pool = { ...light, where: 'master' } as const
const submission = { ...pool, repeatable: false } as const

export const METHODS = {
  web3_clientVersion: { ...own, about: '→ text: name and release of the node' },
  web3_sha3: { ...own, about: 'data:bytes → hash: keccak-256 of the data' },
  net_listening: { ...own, about: '→ boolean: true' },
  net_version: { ...own, about: "→ text: id of the network of the first master's client, in decimal" },
  net_peerCount: { ...light, about: '→ quantity: peers of the execution client; 0x0 of a replica alone' },
  eth_chainId: { ...gateway, about: '→ quantity: chain id' },
  eth_blockNumber: { ...gateway, about: '→ quantity: number of the served head' },
  eth_syncing: { ...own, about: '→ boolean: false' },
  eth_accounts: { ...own, about: '→ address[]: none, because no node of the cluster has keys' },
  eth_pendingTransactions: {
    ...own,
    about: '→ Transaction[]: none, because they would be those of own accounts',
  },
  eth_sign: { ...own, about: 'address, data:bytes → bytes: refused with "unknown account"' },
  eth_signTransaction: { ...own, about: 'call → object: refused with "unknown account"' },
  eth_sendTransaction: { ...own, about: 'call → hash: refused with "unknown account"' },
  eth_resend: {
    ...own,
    about: 'call, gasPrice:quantity?, gas:quantity? → hash: refused with "unknown account"',
  },
  eth_capabilities: {
    ...own,
    about: '→ object: for which blocks state, logs, receipts and proofs can be asked',
  },
  eth_config: { ...light, about: '→ object: rules of the chain now, next and last (EIP-7910)' },
  eth_getBalance: { ...light, ...at(1), about: 'address, block? → quantity: balance in wei' },
  eth_getTransactionCount: { ...light, ...at(1), about: 'address, block? → quantity: nonce of the account' },
  eth_getCode: { ...light, ...at(1), about: 'address, block? → bytes: code of the account' },
  eth_getStorageAt: { ...light, ...at(2), about: 'address, slot, block? → bytes: 32 bytes of a slot' },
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
    about: 'call, block?, overrides:object?, blockOverrides:object? → quantity: gas that a transaction needs',
  },
  eth_createAccessList: {
    ...scan,
    ...at(1),
    about: 'call, block?, overrides:object? → object: accounts and slots that a call touches, and its gas',
  },
  eth_simulateV1: {
    ...scan,
    ...at(1),
    about: 'simulation:object, block? → object[]: blocks of calls on top of a block, with their results',
  },
  eth_baseFee: { ...own, about: '→ quantity: base fee of the next block in wei' },
  eth_gasPrice: { ...scan, about: '→ quantity: a price in wei that is likely to be included' },
  eth_maxPriorityFeePerGas: { ...scan, about: '→ quantity: a tip in wei that is likely to be included' },
  eth_feeHistory: {
    ...scan,
    block: { index: 1, by: 'number' },
    about:
      'blocks:quantity, newest:number, percentiles:decimal[]? → object: base fees, use of gas and tips of a range',
  },
  eth_blobBaseFee: { ...light, about: '→ quantity: price of blob gas in the next block in wei' },
  eth_getBlockByNumber: {
    ...light,
    ...byNumber,
    about: 'number, full:boolean → Block?: block with the hashes of its transactions, or with all of them',
  },
  eth_getBlockByHash: { ...light, about: 'hash, full:boolean → Block?: the same by hash' },
  eth_getHeaderByNumber: { ...light, ...byNumber, about: 'number → Header?: header of a block' },
  eth_getHeaderByHash: { ...light, about: 'hash → Header?: the same by hash' },
  eth_getBlockTransactionCountByNumber: {
    ...light,
    ...byNumber,
    about: 'number → quantity?: transactions of a block',
  },
  eth_getBlockTransactionCountByHash: { ...light, about: 'hash → quantity?: the same by hash' },
  eth_getUncleCountByBlockNumber: { ...light, ...byNumber, about: 'number → quantity?: uncles of a block' },
  eth_getUncleCountByBlockHash: { ...light, about: 'hash → quantity?: the same by hash' },
  eth_getUncleByBlockNumberAndIndex: {
    ...light,
    ...byNumber,
    about: 'number, index:quantity → Header?: an uncle of a block',
  },
  eth_getUncleByBlockHashAndIndex: { ...light, about: 'hash, index:quantity → Header?: the same by hash' },
  eth_getTransactionByHash: {
    ...light,
    about: 'hash → Transaction?: a transaction of a block or of the pool',
  },
  eth_getTransactionByBlockHashAndIndex: {
    ...light,
    about: 'hash, index:quantity → Transaction?: a transaction by its place in a block',
  },
  eth_getTransactionByBlockNumberAndIndex: {
    ...light,
    ...byNumber,
    about: 'number, index:quantity → Transaction?: the same by number',
  },
  eth_getRawTransactionByHash: { ...light, about: 'hash → bytes: a transaction as it was signed' },
  eth_getRawTransactionByBlockHashAndIndex: {
    ...light,
    about: 'hash, index:quantity → bytes: the same by its place in a block',
  },
  eth_getRawTransactionByBlockNumberAndIndex: {
    ...light,
    ...byNumber,
    about: 'number, index:quantity → bytes: the same by number',
  },
  eth_getTransactionReceipt: {
    ...light,
    about: 'hash → Receipt?: receipt of a transaction that a served block has',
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
  debug_getRawTransaction: { ...light, about: 'hash → bytes: a transaction as it was signed' },
  debug_traceCall: {
    ...compute,
    ...at(1),
    about: 'call, block?, options:object? → object: what a call does, as a tracer tells it',
  },
  debug_traceTransaction: {
    ...compute,
    about: 'hash, options:object? → object: what a transaction did, as a tracer tells it',
  },
  debug_traceBlockByNumber: {
    ...compute,
    ...byNumber,
    about: 'number, options:object? → object[]: the same of each transaction of a block',
  },
  debug_traceBlockByHash: { ...compute, about: 'hash, options:object? → object[]: the same by hash' },
  debug_traceBlock: {
    ...compute,
    forwarded: false,
    about: 'rlp:bytes, options:object? → object[]: the same of any block whose parent is known',
  },
  debug_traceBadBlock: {
    ...own,
    about:
      'hash, options:object? → object[]: refused with "not found", because no invalid block reaches a replica',
  },
  debug_intermediateRoots: {
    ...light,
    about:
      'hash, options:object? → hash[]: the state root after each transaction of a block, from an execution client',
  },
  trace_block: {
    ...compute,
    ...at(0),
    about: "block → object[]: calls and rewards of a block, in Parity's form",
  },
  trace_transaction: { ...compute, about: 'hash → object[]?: calls of a transaction' },
  trace_get: { ...compute, about: 'hash, path:quantity[] → object?: one call of a transaction' },
  trace_filter: {
    ...compute,
    block: { index: 0, by: 'range' },
    about: 'filter:traceFilter → object[]: calls by sender and recipient in a range of blocks',
  },
  trace_call: {
    ...compute,
    ...at(2),
    about: 'call, types:text[], block? → object: calls and changes of state that a call would make',
  },
  trace_callMany: {
    ...compute,
    ...at(1),
    about: 'calls:object[], block? → object[]: the same of calls that follow each other',
  },
  trace_replayTransaction: {
    ...compute,
    about: 'hash, types:text[] → object: calls and changes of state of a transaction',
  },
  trace_replayBlockTransactions: {
    ...compute,
    ...at(0),
    about: 'block, types:text[] → object[]: the same of each transaction of a block',
  },
  eth_sendRawTransaction: {
    ...submission,
    about: 'transaction:bytes → hash: gives a signed transaction to the clients of all masters',
  },
  eth_sendRawTransactionSync: {
    ...submission,
    forwarded: false,
    about: 'transaction:bytes, timeoutMs:decimal? → Receipt: the same, and waits until a served block has it',
  },
  eth_fillTransaction: {
    ...scan,
    about: 'call → object: a transaction with nonce, gas and fees, ready to be signed',
  },
  eth_newFilter: { ...filter, about: 'filter → quantity: id of a new filter of logs' },
  eth_newBlockFilter: { ...filter, about: '→ quantity: id of a new filter of block hashes' },
  eth_newPendingTransactionFilter: {
    ...filter,
    about: 'full:boolean? → quantity: id of a new filter of pending transactions',
  },
  eth_getFilterChanges: {
    ...filter,
    about: 'id:quantity → object[]: logs, block hashes or transactions since the last read',
  },
  eth_getFilterLogs: { ...filter, about: 'id:quantity → Log[]: all logs that match the filter' },
  eth_uninstallFilter: { ...filter, about: 'id:quantity → boolean: whether there was such a filter' },
  txpool_status: { ...pool, about: '→ object: number of pending and queued transactions' },
  txpool_content: { ...pool, about: '→ object: all transactions of the pool, by sender and nonce' },
  txpool_contentFrom: { ...pool, about: 'address → object: those of one sender' },
  txpool_inspect: { ...pool, about: '→ object: a line of text on each transaction of the pool' },
  eth_getRootHash: { ...pool, about: 'first:decimal, last:decimal → text: root of a checkpoint, on Polygon' },
  eth_getBorBlockReceipt: { ...pool, about: "hash → Receipt?: receipt of a block's state sync, on Polygon" },
  bor_getBlockReceiptsByBlockHash: {
    ...pool,
    about: 'hash → Receipt[]?: all receipts of a block, on Polygon',
  },
  bor_getHeaderByHash: { ...pool, about: 'hash → Header?: header of a block, on Polygon' },
  bor_getHeaderByNumber: { ...pool, about: 'number → Header?: the same by number' },
  bor_getAuthor: { ...pool, about: 'block? → address: producer of a block, on Polygon' },
  bor_getCurrentProposer: { ...pool, about: '→ address: producer of the current sprint, on Polygon' },
  bor_getCurrentValidators: { ...pool, about: '→ object[]: current validators, on Polygon' },
  bor_getRootHash: { ...pool, about: 'first:decimal, last:decimal → text: root of a checkpoint, on Polygon' },
  bor_getSigners: { ...pool, about: 'number? → address[]: validators at a block, on Polygon' },
  bor_getSignersAtHash: { ...pool, about: 'hash → address[]: the same by hash' },
  bor_getSnapshot: { ...pool, about: 'number? → object: validators at a block with their power, on Polygon' },
  bor_getSnapshotAtHash: { ...pool, about: 'hash → object: the same by hash' },
  bor_getSnapshotProposer: { ...pool, about: 'block? → address: producer whose turn a block is, on Polygon' },
  bor_getSnapshotProposerSequence: {
    ...pool,
    about: 'block? → object: all producers in their order for a block, on Polygon',
  },
  drover_status: {
    ...own,
    about: '→ object: cluster, place on its feed, served, safe, final and verified block, oldest state',
  },
  drover_getBlockDelta: {
    ...own,
    ...at(0),
    about: 'block → object?: accounts and slots that a block has changed, with their values after it',
  },
  drover_getStorageRange: {
    ...own,
    ...at(3),
    lane: 'compute',
    about:
      'address, start:slot?, limit:quantity?, block? → object: `storage` in the order of its keys, and the `next` start or null',
  },
  drover_getLogs: {
    ...own,
    lane: 'scan',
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
      "transaction:bytes → hash: gives a signed transaction to the gateway's private relays, and to no public pool",
  },
  rpc_modules: { ...own, about: '→ object: namespaces with their versions' },
  'rpc.discover': { ...own, about: '→ object: this list as an OpenRPC document' },
} as const satisfies Record<string, Method>

const BY_NAME: ReadonlyMap<string, Method> = new Map(Object.entries(METHODS))

/** Undefined where there is no such method. */
export function methodOf(name: string): Method | undefined {
  return BY_NAME.get(name)
}
