/**
 * The pass-through table: the read-only methods and built-in tracers of execution clients that replicas lack,
 * and that a gateway forwards instead (docs/operations/forwarding.md).
 *
 * Its rows join those of method-table.ts. Gateways decide from it what a caller may use, and the docs list it. To
 * add a method, read its handler in each client that has it, and look for parameters that name a file.
 */

/** The values of `--forward-methods` and `--deny-methods`. */
export interface ForwardLists {
  readonly forwardMethods?: readonly string[] | undefined
  readonly denyMethods?: readonly string[] | undefined
}

export interface PassThroughMethod {
  /** The clients that have it. Only the docs use this, because a client that lacks a method says so itself. */
  readonly clients: string
  /** The parameters that select a block. */
  readonly blocks: readonly BlockParam[]
  /** Set if it reads receipts, logs or the transaction pool rather than state. */
  readonly data?: 'receipts' | 'pool'
  /** These five are traits of method-table.ts. */
  readonly readsHead?: true
  readonly readsPool?: true
  readonly everyBlock?: true
  readonly raw?: true
  readonly impermanent?: true
  /** Set if the method is off by default, because one call can occupy the client for a long time. */
  readonly off?: 'database' | 'range' | 'witness'
  /** Set if a call executes transactions. */
  readonly executes?: true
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
  /** Set if clients read `safe`, `finalized` and `earliest` as `latest`. */
  readonly ignoresTags?: true
  /** Set if clients accept only a hash. A tag is then left for them to reject. */
  readonly isHashOnly?: true
  /** Set if every client accepts `{ blockHash }` in its place (EIP-1898). */
  readonly takesHash?: boolean
}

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

const read = (clients: string, ...blocks: BlockParam[]): PassThroughMethod => ({ clients, blocks })
const execute = (...args: Parameters<typeof read>): PassThroughMethod => ({
  ...read(...args),
  executes: true,
})
const atHead = (clients: string): PassThroughMethod => ({ ...read(clients), readsHead: true })
const range = (...args: Parameters<typeof read>): PassThroughMethod => ({ ...read(...args), off: 'range' })
const witness = (...args: Parameters<typeof read>): PassThroughMethod => ({
  ...read(...args),
  off: 'witness',
})
const pool = (clients: string): PassThroughMethod => ({ ...atHead(clients), data: 'pool' })
const accessList = (clients: string): PassThroughMethod => ({ ...read(clients, block(0)), everyBlock: true })
const receipts = (method: PassThroughMethod): PassThroughMethod => ({ ...method, data: 'receipts' })
const impermanent = (method: PassThroughMethod): PassThroughMethod => ({ ...method, impermanent: true })
const database = (clients: string): PassThroughMethod => ({ ...atHead(clients), off: 'database' })

const TABLE: Readonly<Record<string, PassThroughMethod>> = {
  eth_coinbase: read('reth, Erigon, bor'),
  eth_etherbase: read('bor'),
  eth_hashrate: read('reth, Erigon, bor'),
  eth_mining: read('reth, Erigon, bor'),
  eth_protocolVersion: read('reth, Erigon, Nethermind, Besu'),
  // reth takes one object, and Erigon a list of transaction hashes and a block.
  eth_callBundle: impermanent(execute('reth, Erigon', block(0, 'stateBlockNumber'), block(1))),
  eth_getAccount: read('reth, Nethermind', latest(1)),
  eth_getBlockAccessList: accessList('reth, Erigon, Nethermind, Besu'),
  eth_getBlockAccessListByBlockHash: accessList('reth'),
  eth_getBlockAccessListByBlockNumber: accessList('reth'),
  eth_getBlockAccessListRaw: { ...accessList('reth'), raw: true },
  eth_getBorBlockLogs: receipts(range('bor', latest(0, 'fromBlock'), ...FILTER.slice(1))),
  eth_getBorBlockReceipt: receipts(read('bor', block(0))),
  eth_getMultiProof: read('reth', latest(1)),
  eth_getRootHash: range('bor', block(0), block(1)),
  eth_getTdByHash: read('bor', block(0)),
  eth_getTdByNumber: read('bor', block(0)),
  eth_getTransactionBySenderAndNonce: { ...atHead('reth, Besu'), readsPool: true },
  eth_getTransactionReceiptsByBlock: receipts(read('bor', block(0))),
  eth_getTxWitness: witness('Erigon', block(0)),
  eth_getWitness: witness('Erigon', block(0)),

  debug_accountAt: execute('reth, Erigon, Besu', block(0)),
  debug_accountInfoAt: execute('reth', block(0)),
  debug_accountRange: impermanent(range('geth, Erigon, Besu, bor', block(0))),
  debug_chainConfig: read('reth'),
  debug_chaindbProperty: database('geth, bor'),
  debug_codeByHash: read('reth', latest(1)),
  debug_config: read('Nethermind'),
  debug_dbAncient: database('geth, bor'),
  debug_dbAncients: database('geth, bor'),
  debug_dbGet: database('geth, reth, bor'),
  debug_dumpBlock: impermanent(range('geth, bor', block(0))),
  debug_executionWitness: witness('geth, reth, Erigon, Nethermind, bor', block(0)),
  debug_executionWitnessByBlockHash: witness('reth', block(0)),
  debug_executionWitnessByHash: witness('bor', block(0)),
  debug_getAccessibleState: impermanent(
    range('geth, bor', { ...block(0), ignoresTags: true }, { ...block(1), ignoresTags: true }),
  ),
  // geth and Nethermind take the name of a file to write.
  debug_getBadBlocks: { ...read('geth, reth, Erigon, Nethermind, Besu, bor'), paramsMax: 0 },
  debug_getChainLevel: { ...database('Nethermind'), blocks: [block(0)] },
  debug_getModifiedAccountsByHash: range('geth, Erigon, bor', hash(0), hash(1)),
  debug_getModifiedAccountsByNumber: range('geth, Erigon, bor', block(0), block(1)),
  debug_getRawBlockAccessList: { ...read('reth, Erigon, Nethermind, Besu', block(0)), raw: true },
  debug_getRawTransactions: read('reth', block(0)),
  debug_preimage: database('geth, bor'),
  debug_printBlock: read('geth, bor', block(0)),
  debug_replayBadBlock: execute('geth'),
  debug_simulateV1: execute('Nethermind', latest(1)),
  debug_stateRootWithUpdates: witness('reth', latest(1)),
  debug_stateSize: impermanent(read('bor', latest(0))),
  debug_storageRangeAt: impermanent(range('geth, Erigon, Nethermind, Besu, bor', block(0))),
  debug_traceCallMany: execute('reth, Erigon, Nethermind', STATE_CONTEXT),
  debug_traceTransactionByBlockAndIndex: execute('Nethermind', block(0)),
  debug_traceTransactionByBlockhashAndIndex: execute('Nethermind', block(0)),
  debug_traceTransactionInBlockByHash: { ...execute('Nethermind'), readsHead: true },
  debug_traceTransactionInBlockByIndex: { ...execute('Nethermind'), readsHead: true },

  trace_blockOpcodeGas: execute('reth', block(0)),
  // Only reth takes a block, so the others would reject one that was filled in.
  trace_rawTransaction: execute('reth, Erigon, Nethermind, Besu', block(2)),
  trace_simulateV1: execute('Nethermind', latest(1)),
  trace_transactionOpcodeGas: execute('reth', TRANSACTION),

  ots_getApiLevel: read('reth, Erigon'),
  ots_getBlockDetails: receipts(read('reth, Erigon', block(0))),
  ots_getBlockDetailsByHash: receipts(read('reth, Erigon', block(0))),
  ots_getBlockTransactions: receipts(read('reth, Erigon', block(0))),
  ots_getContractCreator: { ...atHead('reth, Erigon'), executes: true },
  ots_getHeaderByNumber: read('reth', block(0)),
  ots_getInternalOperations: execute('reth, Erigon', TRANSACTION),
  ots_getTransactionBySenderAndNonce: { ...atHead('reth, Erigon'), readsPool: true },
  ots_getTransactionError: execute('reth, Erigon', TRANSACTION),
  ots_hasCode: read('reth, Erigon', latest(1)),
  ots_searchTransactionsAfter: { ...range('Erigon'), readsHead: true },
  ots_searchTransactionsBefore: { ...range('Erigon'), readsHead: true },
  ots_traceTransaction: execute('reth, Erigon', TRANSACTION),

  mev_simBundle: execute('reth', latest(1, 'parentBlock')),
  reth_getBalanceChangesInBlock: read('reth', block(0)),
  // The second parameter is a number of blocks, which may reach beyond the served head.
  reth_getBlockExecutionOutcome: { ...range('reth', block(0)), readsHead: true },

  erigon_blockNumber: atHead('Erigon'),
  erigon_forks: read('Erigon'),
  erigon_getBalanceChangesInBlock: read('Erigon', block(0)),
  erigon_getBlockByTimestamp: atHead('Erigon'),
  erigon_getBlockReceiptsByBlockHash: receipts(read('Erigon', block(0))),
  erigon_getHeaderByHash: read('Erigon', block(0)),
  erigon_getHeaderByNumber: read('reth, Erigon', block(0)),
  erigon_getLatestLogs: receipts(range('Erigon', ...FILTER)),
  erigon_getLogs: receipts(range('Erigon', ...FILTER)),
  erigon_getLogsByHash: receipts(read('Erigon', block(0))),
  overlay_callConstructor: { ...execute('Erigon'), readsHead: true },
  overlay_getLogs: receipts(range('Erigon', latest(0, 'fromBlock'), ...FILTER.slice(1))),

  parity_getBlockReceipts: receipts(read('Nethermind', latest(0))),
  // Erigon rejects every block but `latest`, even the head's number.
  parity_listStorageKeys: { ...range('Erigon'), readsHead: true },
  parity_pendingTransactions: pool('Nethermind'),
  proof_call: witness('Nethermind', latest(1)),
  proof_getProofWithMeta: read('Nethermind', latest(2)),
  proof_getTransactionByHash: read('Nethermind', TRANSACTION),
  proof_getTransactionReceipt: receipts(execute('Nethermind', TRANSACTION)),
  rbuilder_calculateStateRoot: witness('Nethermind', block(0)),
  rbuilder_getCodeByHash: atHead('Nethermind'),

  ibft_getValidatorsByBlockHash: read('Besu', block(0)),
  ibft_getValidatorsByBlockNumber: read('Besu', block(0)),
  qbft_getValidatorsByBlockHash: read('Besu', block(0)),
  qbft_getValidatorsByBlockNumber: read('Besu', block(0)),
  txpool_besuPendingTransactions: pool('Besu'),
  txpool_besuStatistics: pool('Besu'),
  txpool_besuTransactions: pool('Besu'),

  bor_blockNumber: atHead('bor'),
  bor_forks: read('bor'),
  bor_getAuthor: read('Erigon, bor', latest(0)),
  bor_getBalanceChangesInBlock: read('bor', block(0)),
  bor_getBlockByTimestamp: atHead('bor'),
  bor_getBlockGasParams: read('bor', block(0)),
  bor_getBlockReceiptsByBlockHash: receipts(read('bor', block(0))),
  bor_getCurrentProposer: atHead('Erigon, bor'),
  bor_getCurrentValidators: atHead('Erigon, bor'),
  bor_getHeaderByHash: read('bor', block(0)),
  bor_getHeaderByNumber: read('bor', block(0)),
  bor_getInvalidPreconfBlocks: impermanent(range('bor', block(0), block(1))),
  bor_getLatestLogs: receipts(range('bor', ...FILTER)),
  bor_getLogs: receipts(range('bor', ...FILTER)),
  bor_getLogsByHash: receipts(read('bor', block(0))),
  bor_getPreconfTransactionReceipt: atHead('bor'),
  bor_getRootHash: range('Erigon, bor', block(0), block(1)),
  bor_getSigners: read('Erigon, bor', latest(0)),
  bor_getSignersAtHash: read('Erigon, bor', block(0)),
  bor_getSnapshot: read('Erigon, bor', latest(0)),
  bor_getSnapshotAtHash: read('Erigon, bor', block(0)),
  bor_getSnapshotProposer: read('Erigon, bor', latest(0)),
  bor_getSnapshotProposerSequence: read('Erigon, bor', latest(0)),
  bor_getWitnessByBlockNumberOrHash: witness('bor', block(0)),
  bor_getWitnessByHash: witness('bor', block(0)),
  bor_getWitnessByNumber: witness('bor', block(0)),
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
  'noopTracer',
  'muxTracer',
] as const

export interface ClientTracer {
  readonly clients: string
  /** Set if the client runs it in its JavaScript engine. */
  readonly isJavaScript?: true
}

const script: ClientTracer = { clients: 'geth, Erigon, bor', isJavaScript: true }

/** The built-in tracers that only clients have. A client evaluates any name that it lacks as JavaScript. */
export const CLIENT_TRACERS: ReadonlyMap<string, ClientTracer> = new Map(
  Object.entries({
    stateGasTracer: { clients: 'Nethermind' },
    '4byteTracerLegacy': script,
    bigramTracer: { ...script, clients: 'geth, bor' },
    callTracerLegacy: script,
    evmdisTracer: script,
    noopTracerLegacy: script,
    opcountTracer: script,
    prestateTracerLegacy: script,
    trigramTracer: { ...script, clients: 'geth, bor' },
    unigramTracer: script,
  }),
)

/** The subscriptions of `eth_subscribe` that only clients have, with those clients. None names a finished block. */
export const CLIENT_SUBSCRIPTIONS: ReadonlyMap<string, string> = new Map(
  Object.entries({
    newFlashblocks: 'base-reth',
    newFlashblockTransactions: 'base-reth',
    pendingLogs: 'base-reth',
    newDeposits: 'bor',
    droppedPendingTransactions: 'Nethermind, Besu',
  }),
)
