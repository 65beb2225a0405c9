/**
 * The pass-through table: the read-only methods and built-in tracers of nodes that replicas lack,
 * and that a gateway forwards instead (docs/reference/forwarding.md).
 *
 * Its rows join those of method-table.ts. Gateways decide from it what a caller may use, and the docs list it. To
 * add a method, read its handler in each execution client that has it, and look for parameters that name a file.
 */

/** The values of `--forward-methods` and `--deny-methods`. */
export interface ForwardLists {
  readonly forwardMethods?: readonly string[] | undefined
  readonly denyMethods?: readonly string[] | undefined
  /** The `deny` list of an API key. */
  readonly deny?: readonly string[] | undefined
}

/** What a call makes a node do. `ethereum/rpc/node-load/` has the limits of each. */
export type Workload =
  /** It reads a block, an account or a few of them, or submits a transaction. */
  | 'read'
  /** It executes a caller's call within the gas cap. */
  | 'call'
  /** It loops until it has a result, or until its connection closes. */
  | 'search'
  /** It executes a caller's calls, which share the gas cap. */
  | 'simulation'
  /** It executes a caller's calls, each within the gas cap. */
  | 'bundle'
  /** It returns much of the node's own data, such as its pool, a witness or a range of its database. */
  | 'dump'
  /** It traces transactions of the chain. */
  | 'replay'
  /** It traces a caller's call with one of geth's tracers. */
  | 'tracedCall'
  /** It executes or traces a caller's transactions, and no parameter limits the total time and output. */
  | 'unbounded'

/** A path into a parameter, of field names and list indexes. `*` stands for each element of a list. */
export type CallPath = readonly (string | number)[]

export const CALL_PATHS = {
  single: [],
  pairs: ['*', 0],
  bundles: ['*', 'transactions', '*'],
  simulation: ['blockStateCalls', '*', 'calls', '*'],
} as const satisfies Record<string, CallPath>

/**
 * The columns that protect the node and enforce access rules. This table and method-table.ts both have them.
 */
export interface Classified {
  readonly workload: Workload
  /** Where the first parameter has calls to which the gas cap applies. */
  readonly calls?: CallPath
  /**
   * The other methods whose effects this one has. Access rules, costs and range limits follow them
   * (effects.ts).
   */
  readonly does?: Effect
  /**
   * Why the method is off by default. It can occupy the node for a long time, because it reads the raw
   * `database`, scans a `range`, or builds a `witness` or state root. Or it lists the whole `pool`, and is outside
   * the namespaces that the HTTP ports of geth and reth serve by default.
   */
  readonly off?: 'database' | 'range' | 'witness' | 'pool'
}

/**
 * Relates a method to others for access rules. `same` names the method of which this one is only a variant,
 * such as a lookup by hash instead of by number. `also` names the methods that a caller could replace with
 * this one.
 */
export type Effect = { readonly same: string } | { readonly also: readonly string[] }

export const sameAs = (same: string) => ({ does: { same } })
export const alsoDoes = (...also: string[]) => ({ does: { also } })

export interface PassThroughMethod extends Classified {
  /**
   * The names of execution clients that have the method. Only the docs use this, because a node that lacks a method
   * returns an error itself.
   */
  readonly clients: string
  /** The parameters that select a block. */
  readonly blocks: readonly BlockParam[]
  /** Set if it reads blocks, receipts, logs or the transaction pool rather than state. */
  readonly data?: 'blocks' | 'receipts' | 'pool'
  /** The result depends on the head, whatever the parameters are. */
  readonly readsHead?: true
  /** The result may change when a transaction is sent. */
  readonly readsPool?: true
  /** Every block has a result, so null means that the node lacks the block. */
  readonly everyBlock?: true
  /** The result is RLP, and is empty if there is none. */
  readonly raw?: true
  /** The result for a finalized block may still change. */
  readonly impermanent?: true
  /** The number of parameters that are safe to pass on, if a further one is not. */
  readonly paramsMax?: number
}

export interface BlockParam {
  readonly index: number
  /** The field that selects the block, if the parameter is an object. */
  readonly field?: string
  /** `block` is a tag, number or hash, and `transaction` is the hash of a transaction in the block. */
  readonly by: 'block' | 'transaction'
  /** The block that a missing value stands for. */
  readonly fallback?: 'latest' | 'earliest'
  /** Set if nodes read `safe`, `finalized` and `earliest` as `latest`. */
  readonly ignoresTags?: true
  /** Set if nodes accept only a hash. A tag is then left for them to reject. */
  readonly isHashOnly?: true
  /** Set if every execution client accepts `{ blockHash }` in its place (EIP-1898). */
  readonly takesHash?: boolean
}

// Builders of the parameters that select a block.
const block = (index: number, field?: string): BlockParam => ({
  index,
  ...(field !== undefined && { field }),
  by: 'block',
})
const latest = (index: number, field?: string): BlockParam => ({ ...block(index, field), fallback: 'latest' })
const hash = (index: number): BlockParam => ({ ...block(index), isHashOnly: true })
/** The block of `eth_callMany`, which replicas serve, and of `debug_traceCallMany`. */
export const STATE_CONTEXT = latest(1, 'blockNumber')
const TRANSACTION: BlockParam = { index: 0, by: 'transaction' }
const FILTER = [block(0, 'fromBlock'), latest(0, 'toBlock'), block(0, 'blockHash')]

// Builders of the rows. Those up to `witness` set the workload, and the later ones add further columns.
const row =
  (workload: Workload, off?: PassThroughMethod['off']) =>
  (clients: string, ...blocks: BlockParam[]): PassThroughMethod => ({
    clients,
    blocks,
    workload,
    ...(off && { off }),
  })
const read = row('read')
const dump = row('dump')
const replay = row('replay')
const unbounded = row('unbounded')
const range = row('dump', 'range')
const witness = row('dump', 'witness')
const atHead = (clients: string): PassThroughMethod => ({ ...read(clients), readsHead: true })
/** Marks a method as one that can replace `other`. */
const like = (other: string, method: PassThroughMethod): PassThroughMethod => ({
  ...method,
  ...alsoDoes(other),
})
const pool = (clients: string): PassThroughMethod => ({ ...atHead(clients), data: 'pool' })
const wholePool = (clients: string): PassThroughMethod =>
  like('txpool_content', { ...pool(clients), workload: 'dump', off: 'pool' })
const accessList = (clients: string): PassThroughMethod => ({ ...read(clients, block(0)), everyBlock: true })
const blockData = (method: PassThroughMethod): PassThroughMethod => ({ ...method, data: 'blocks' })
const receipts = (method: PassThroughMethod): PassThroughMethod => ({ ...method, data: 'receipts' })
const logs = (method: PassThroughMethod): PassThroughMethod => like('eth_getLogs', receipts(method))
const impermanent = (method: PassThroughMethod): PassThroughMethod => ({ ...method, impermanent: true })
const database = (clients: string): PassThroughMethod => ({
  ...atHead(clients),
  workload: 'dump',
  off: 'database',
})

const TABLE: Readonly<Record<string, PassThroughMethod>> = {
  eth_coinbase: read('reth, Erigon, bor, BSC'),
  eth_etherbase: { ...read('bor, BSC'), ...sameAs('eth_coinbase') },
  eth_hashrate: read('reth, Erigon, bor'),
  eth_mining: read('reth, Erigon, bor, BSC'),
  eth_protocolVersion: read('reth, Erigon, Nethermind, Besu'),
  // reth takes one object, and Erigon a list of transaction hashes and a block.
  eth_callBundle: like(
    'eth_call',
    impermanent(unbounded('reth, Erigon', block(0, 'stateBlockNumber'), block(1))),
  ),
  eth_getAccount: {
    ...read('reth, Nethermind', latest(1)),
    ...alsoDoes('eth_getBalance', 'eth_getTransactionCount'),
  },
  eth_getBlockAccessList: accessList('geth, reth, Erigon, Nethermind, Besu'),
  eth_getBlockAccessListByBlockHash: { ...accessList('reth'), ...sameAs('eth_getBlockAccessList') },
  eth_getBlockAccessListByBlockNumber: { ...accessList('reth'), ...sameAs('eth_getBlockAccessList') },
  eth_getBlockAccessListRaw: { ...accessList('reth'), raw: true, ...sameAs('eth_getBlockAccessList') },
  eth_getBorBlockLogs: logs(range('bor', latest(0, 'fromBlock'), ...FILTER.slice(1))),
  eth_getBorBlockReceipt: receipts(read('bor', block(0))),
  eth_getMultiProof: like('eth_getProof', read('reth', latest(1))),
  eth_getRootHash: range('bor', block(0), block(1)),
  eth_getTdByHash: { ...read('bor', block(0)), ...sameAs('eth_getTdByNumber') },
  eth_getTdByNumber: read('bor', block(0)),
  eth_getTransactionBySenderAndNonce: like('eth_getTransactionByHash', {
    ...atHead('reth, Besu'),
    readsPool: true,
  }),
  eth_getTransactionReceiptsByBlock: like('eth_getBlockReceipts', receipts(read('bor', block(0)))),
  eth_getTxWitness: witness('Erigon', block(0)),
  eth_getWitness: witness('Erigon', block(0)),

  debug_accountAt: like('eth_getAccountInfo', replay('reth, Erigon, Besu', block(0))),
  debug_accountInfoAt: like('eth_getAccountInfo', replay('reth', block(0))),
  debug_accountRange: impermanent(range('geth, Erigon, Besu, bor, BSC', block(0))),
  debug_chainConfig: read('reth'),
  debug_chaindbProperty: database('geth, bor, BSC'),
  debug_codeByHash: like('eth_getCode', read('reth', latest(1))),
  debug_config: read('Nethermind'),
  debug_dbAncient: database('geth, bor, BSC'),
  debug_dbAncients: database('geth, bor, BSC'),
  debug_dbGet: database('geth, reth, bor, BSC'),
  debug_dumpBlock: impermanent(range('geth, bor, BSC', block(0))),
  // This method builds a block from the caller's transactions.
  debug_executePayload: like('debug_executionWitness', row('unbounded', 'witness')('base-reth', hash(0))),
  debug_executePayloadWithoutCodes: {
    ...row('unbounded', 'witness')('base-reth', hash(0)),
    ...sameAs('debug_executePayload'),
  },
  debug_executionWitness: witness('geth, reth, Erigon, Nethermind, bor, BSC', block(0)),
  debug_executionWitnessByBlockHash: { ...witness('reth', block(0)), ...sameAs('debug_executionWitness') },
  debug_executionWitnessByHash: { ...witness('bor', block(0)), ...sameAs('debug_executionWitness') },
  debug_getAccessibleState: impermanent(
    range('geth, bor, BSC', { ...block(0), ignoresTags: true }, { ...block(1), ignoresTags: true }),
  ),
  // No parameter is allowed, because geth and Nethermind take the name of a file to write.
  debug_getBadBlocks: { ...dump('geth, reth, Erigon, Nethermind, Besu, bor, BSC'), paramsMax: 0 },
  debug_getChainLevel: { ...database('Nethermind'), blocks: [block(0)] },
  debug_getModifiedAccountsByHash: {
    ...range('geth, Erigon, bor, BSC', hash(0), hash(1)),
    ...sameAs('debug_getModifiedAccountsByNumber'),
  },
  debug_getModifiedAccountsByNumber: range('geth, Erigon, bor, BSC', block(0), block(1)),
  debug_getRawBlockAccessList: {
    ...read('reth, Erigon, Nethermind, Besu', block(0)),
    raw: true,
    ...sameAs('eth_getBlockAccessList'),
  },
  debug_getRawTransactions: like('eth_getBlockByNumber', read('reth', block(0))),
  debug_preimage: database('geth, bor, BSC'),
  debug_printBlock: like('eth_getBlockByNumber', read('geth, bor, BSC', block(0))),
  debug_proofsSyncStatus: atHead('base-reth'),
  debug_replayBadBlock: dump('geth'),
  debug_simulateV1: {
    ...unbounded('Nethermind', latest(1)),
    calls: CALL_PATHS.simulation,
    ...alsoDoes('eth_simulateV1', 'debug_traceCall'),
  },
  debug_stateRootWithUpdates: witness('reth', latest(1)),
  debug_stateSize: impermanent(read('bor, BSC', latest(0))),
  debug_storageRangeAt: like(
    'drover_getStorageRange',
    impermanent(range('geth, Erigon, Nethermind, Besu, bor, BSC', block(0))),
  ),
  debug_traceCallMany: like('debug_traceCall', {
    ...unbounded('reth, Erigon, Nethermind', STATE_CONTEXT),
    calls: CALL_PATHS.bundles,
  }),
  debug_traceTransactionByBlockAndIndex: like('debug_traceTransaction', replay('Nethermind', block(0))),
  debug_traceTransactionByBlockhashAndIndex: like('debug_traceTransaction', replay('Nethermind', block(0))),
  debug_traceTransactionInBlockByHash: like('debug_traceBlock', {
    ...unbounded('Nethermind'),
    readsHead: true,
  }),
  debug_traceTransactionInBlockByIndex: like('debug_traceBlock', {
    ...unbounded('Nethermind'),
    readsHead: true,
  }),

  trace_blockOpcodeGas: like('debug_traceBlockByNumber', replay('reth', block(0))),
  // The block has no default, because only reth takes one, and other execution clients would reject it if it
  // were filled in.
  trace_rawTransaction: like('debug_traceCall', unbounded('geth, reth, Erigon, Nethermind, Besu', block(2))),
  trace_simulateV1: {
    ...unbounded('Nethermind', latest(1)),
    calls: CALL_PATHS.simulation,
    ...alsoDoes('eth_simulateV1', 'debug_traceCall'),
  },
  trace_transactionOpcodeGas: like('debug_traceTransaction', replay('reth', TRANSACTION)),

  ots_getApiLevel: read('reth, Erigon'),
  ots_getBlockDetails: like('eth_getBlockByNumber', receipts(read('reth, Erigon', block(0)))),
  ots_getBlockDetailsByHash: {
    ...receipts(read('reth, Erigon', block(0))),
    ...sameAs('ots_getBlockDetails'),
  },
  ots_getBlockTransactions: like('eth_getBlockReceipts', receipts(read('reth, Erigon', block(0)))),
  ots_getContractCreator: { ...replay('reth, Erigon'), readsHead: true },
  ots_getHeaderByNumber: like('eth_getHeaderByNumber', read('reth', block(0))),
  ots_getInternalOperations: like('debug_traceTransaction', replay('reth, Erigon', TRANSACTION)),
  ots_getTransactionBySenderAndNonce: { ...atHead('reth, Erigon'), readsPool: true },
  ots_getTransactionError: replay('reth, Erigon', TRANSACTION),
  ots_hasCode: read('reth, Erigon', latest(1)),
  ots_searchTransactionsAfter: { ...range('Erigon'), readsHead: true },
  ots_searchTransactionsBefore: { ...range('Erigon'), readsHead: true },
  ots_traceTransaction: like('debug_traceTransaction', replay('reth, Erigon', TRANSACTION)),

  mev_simBundle: like('eth_call', unbounded('reth', latest(1, 'parentBlock'))),
  reth_getBalanceChangesInBlock: read('reth', block(0)),
  // The second parameter is a number of blocks, which may reach beyond the served head.
  reth_getBlockExecutionOutcome: { ...range('reth', block(0)), readsHead: true },

  // These two execute a block and compute its state root. Their results are timings.
  base_meterBlockByHash: {
    ...impermanent(unbounded('base-reth', hash(0))),
    ...sameAs('base_meterBlockByNumber'),
  },
  base_meterBlockByNumber: impermanent(unbounded('base-reth', block(0))),
  // These two execute the caller's transactions at the node's head, whatever block the bundle names.
  base_meterBundle: like('eth_call', { ...pool('base-reth'), workload: 'unbounded' }),
  base_meteredPriorityFeePerGas: like('base_meterBundle', { ...pool('base-reth'), workload: 'unbounded' }),
  // The node forwards this call to its sequencer, if it has one.
  base_transactionStatus: pool('base-reth'),

  erigon_blockNumber: like('eth_blockNumber', atHead('Erigon')),
  erigon_forks: read('Erigon'),
  erigon_getBalanceChangesInBlock: read('Erigon', block(0)),
  erigon_getBlockByTimestamp: like('eth_getBlockByNumber', atHead('Erigon')),
  erigon_getBlockReceiptsByBlockHash: like('eth_getBlockReceipts', receipts(read('Erigon', block(0)))),
  erigon_getHeaderByHash: like('eth_getHeaderByNumber', read('Erigon', block(0))),
  erigon_getHeaderByNumber: like('eth_getHeaderByNumber', read('reth, Erigon', block(0))),
  erigon_getLatestLogs: logs(range('Erigon', ...FILTER)),
  erigon_getLogs: logs(range('Erigon', ...FILTER)),
  erigon_getLogsByHash: logs(read('Erigon', block(0))),
  overlay_callConstructor: like('eth_call', { ...unbounded('Erigon'), readsHead: true }),
  overlay_getLogs: logs(range('Erigon', latest(0, 'fromBlock'), ...FILTER.slice(1))),

  parity_getBlockReceipts: like('eth_getBlockReceipts', receipts(read('Nethermind', latest(0)))),
  // This method is not pinned, because Erigon rejects every block but `latest`, even the head's number.
  parity_listStorageKeys: { ...range('Erigon'), readsHead: true },
  parity_pendingTransactions: wholePool('Nethermind'),
  proof_call: like('eth_call', { ...witness('Nethermind', latest(1)), calls: CALL_PATHS.single }),
  proof_getProofWithMeta: like('eth_getProof', read('Nethermind', latest(2))),
  proof_getTransactionByHash: like('eth_getTransactionByHash', read('Nethermind', TRANSACTION)),
  proof_getTransactionReceipt: like('eth_getTransactionReceipt', receipts(replay('Nethermind', TRANSACTION))),
  rbuilder_calculateStateRoot: witness('Nethermind', block(0)),
  rbuilder_getCodeByHash: like('eth_getCode', atHead('Nethermind')),

  ibft_getValidatorsByBlockHash: { ...read('Besu', block(0)), ...sameAs('ibft_getValidatorsByBlockNumber') },
  ibft_getValidatorsByBlockNumber: read('Besu', block(0)),
  qbft_getValidatorsByBlockHash: { ...read('Besu', block(0)), ...sameAs('qbft_getValidatorsByBlockNumber') },
  qbft_getValidatorsByBlockNumber: read('Besu', block(0)),
  txpool_besuPendingTransactions: wholePool('Besu'),
  txpool_besuStatistics: like('txpool_status', pool('Besu')),
  txpool_besuTransactions: wholePool('Besu'),

  bor_blockNumber: like('eth_blockNumber', atHead('bor')),
  bor_forks: read('bor'),
  bor_getAuthor: read('Erigon, bor', latest(0)),
  bor_getBalanceChangesInBlock: read('bor', block(0)),
  bor_getBlockByTimestamp: like('eth_getBlockByNumber', atHead('bor')),
  bor_getBlockGasParams: read('bor', block(0)),
  bor_getBlockReceiptsByBlockHash: like('eth_getBlockReceipts', receipts(read('bor', block(0)))),
  bor_getCurrentProposer: atHead('Erigon, bor'),
  bor_getCurrentValidators: atHead('Erigon, bor'),
  bor_getHeaderByHash: like('eth_getHeaderByNumber', read('bor', block(0))),
  bor_getHeaderByNumber: like('eth_getHeaderByNumber', read('bor', block(0))),
  bor_getInvalidPreconfBlocks: impermanent(range('bor', block(0), block(1))),
  bor_getLatestLogs: logs(range('bor', ...FILTER)),
  bor_getLogs: logs(range('bor', ...FILTER)),
  bor_getLogsByHash: logs(read('bor', block(0))),
  bor_getPreconfTransactionReceipt: like('eth_getTransactionReceipt', atHead('bor')),
  bor_getRootHash: { ...range('Erigon, bor', block(0), block(1)), ...sameAs('eth_getRootHash') },
  bor_getSigners: read('Erigon, bor', latest(0)),
  bor_getSignersAtHash: { ...read('Erigon, bor', block(0)), ...sameAs('bor_getSigners') },
  bor_getSnapshot: read('Erigon, bor', latest(0)),
  bor_getSnapshotAtHash: { ...read('Erigon, bor', block(0)), ...sameAs('bor_getSnapshot') },
  bor_getSnapshotProposer: read('Erigon, bor', latest(0)),
  bor_getSnapshotProposerSequence: read('Erigon, bor', latest(0)),
  bor_getWitnessByBlockNumberOrHash: { ...witness('bor', block(0)), ...sameAs('debug_executionWitness') },
  bor_getWitnessByHash: { ...witness('bor', block(0)), ...sameAs('debug_executionWitness') },
  bor_getWitnessByNumber: { ...witness('bor', block(0)), ...sameAs('debug_executionWitness') },

  // Sidecars are impermanent, because the node deletes them long before their blocks.
  eth_getBlobSidecarByTxHash: {
    ...impermanent(blockData(read('BSC', TRANSACTION))),
    ...sameAs('eth_getBlobSidecars'),
  },
  eth_getBlobSidecars: impermanent(blockData(read('BSC', block(0)))),
  eth_getBlockMevInfo: blockData(read('BSC', block(0))),
  eth_getCAS20TokenInfo: like('eth_call', read('BSC', latest(1))),
  eth_getCAS20TokenInfoBatch: { ...read('BSC', latest(1)), ...sameAs('eth_getCAS20TokenInfo') },
  eth_getDiffAccounts: replay('BSC', block(0)),
  // This method is unbounded, because it reads each of the caller's accounts after each transaction.
  eth_getDiffAccountsWithScope: like('eth_getDiffAccounts', unbounded('BSC', block(0))),
  // The first parameter of these two is a number of validators, and the result may be the head itself.
  eth_getFinalizedBlock: like('eth_getBlockByNumber', blockData(atHead('BSC'))),
  eth_getFinalizedHeader: like('eth_getHeaderByNumber', blockData(atHead('BSC'))),
  eth_getTransactionDataAndReceipt: {
    ...receipts(read('BSC', TRANSACTION)),
    ...alsoDoes('eth_getTransactionByHash', 'eth_getTransactionReceipt'),
  },
  eth_getTransactionReceiptsByBlockNumber: like('eth_getBlockReceipts', receipts(read('BSC', block(0)))),
  eth_getTransactionsByBlockNumber: like('eth_getBlockByNumber', {
    ...blockData(read('BSC', block(0))),
    everyBlock: true,
  }),
  eth_health: read('BSC'),
  mev_getBidBlockPermission: atHead('BSC'),
  mev_hasBuilder: read('BSC'),
  mev_params: read('BSC'),
  mev_running: read('BSC'),
  parlia_getFinalizedNumber: blockData(read('BSC', latest(0))),
  parlia_getJustifiedNumber: blockData(read('BSC', latest(0))),
  parlia_getSnapshot: like('parlia_getValidators', blockData(read('BSC', latest(0)))),
  parlia_getSnapshotAtHash: { ...blockData(read('BSC', hash(0))), ...sameAs('parlia_getSnapshot') },
  parlia_getTurnLength: blockData(read('BSC', latest(0))),
  parlia_getValidators: blockData(read('BSC', latest(0))),
  parlia_getValidatorsAtHash: { ...blockData(read('BSC', hash(0))), ...sameAs('parlia_getValidators') },
}

export const PASS_THROUGH: ReadonlyMap<string, PassThroughMethod> = new Map(Object.entries(TABLE))

/** The position of the tracer's options in each method that has them. */
export const TRACER_OPTIONS: ReadonlyMap<string, number> = new Map(
  Object.entries({
    debug_intermediateRoots: 1,
    debug_simulateV1: 2,
    debug_traceBadBlock: 1,
    debug_traceBlock: 1,
    debug_traceBlockByHash: 1,
    debug_traceBlockByNumber: 1,
    debug_traceCall: 2,
    debug_traceCallMany: 2,
    debug_traceTransaction: 1,
    debug_traceTransactionByBlockAndIndex: 2,
    debug_traceTransactionByBlockhashAndIndex: 2,
    debug_traceTransactionInBlockByHash: 2,
    debug_traceTransactionInBlockByIndex: 2,
  }),
)

/** The tracers that replicas implement. */
export const REPLICA_TRACERS = [
  'callTracer',
  'flatCallTracer',
  'prestateTracer',
  '4byteTracer',
  'erc7562Tracer',
  'keccak256PreimageTracer',
  'parityTracer',
  'noopTracer',
  'muxTracer',
] as const

export interface ClientTracer {
  readonly clients: string
  /** Set if the node runs it in its JavaScript engine. */
  readonly isJavaScript?: true
}

const script: ClientTracer = { clients: 'geth, Erigon, bor, BSC', isJavaScript: true }

/** The built-in tracers that only nodes have. A node evaluates any name that it lacks as JavaScript. */
export const CLIENT_TRACERS: ReadonlyMap<string, ClientTracer> = new Map(
  Object.entries({
    stateGasTracer: { clients: 'Nethermind' },
    '4byteTracerLegacy': script,
    bigramTracer: { ...script, clients: 'geth, bor, BSC' },
    callTracerLegacy: script,
    evmdisTracer: script,
    noopTracerLegacy: script,
    opcountTracer: script,
    prestateTracerLegacy: script,
    trigramTracer: { ...script, clients: 'geth, bor, BSC' },
    unigramTracer: script,
  }),
)

/**
 * The subscriptions of `eth_subscribe` that only nodes have, and which execution clients have each.
 * Their notifications do not wait for the served head.
 */
export const CLIENT_SUBSCRIPTIONS: ReadonlyMap<string, string> = new Map(
  Object.entries({
    newFlashblocks: 'base-reth 1.5',
    newFlashblockTransactions: 'base-reth 1.5',
    pendingLogs: 'base-reth 1.5',
    newDeposits: 'bor',
    newFinalizedHeaders: 'BSC',
    newVotes: 'BSC',
    droppedPendingTransactions: 'Nethermind, Besu',
  }),
)
