/**
 * The error messages of execution clients, each with its meaning and with geth's message for the same failure.
 * Rows match on text, because execution clients use the same codes for different things.
 *
 * Sources:
 * - geth 1.17.8: `core/error.go`, `core/txpool/`, `core/vm/errors.go`, `eth/api_backend.go`, `eth/tracers/api.go`.
 * - reth 2.5.1 and 2.12.1: `rpc-eth-types/src/error/mod.rs` and `simulate.rs`, `transaction-pool/src/error.rs`,
 *   `storage/errors/src/provider.rs`, and the error types of jsonrpsee.
 * - Besu (0195013): `RpcErrorType.java`.
 * - Nethermind: `AcceptTxResult.cs` (030cbd1), `TxPoolErrorMessages.cs`, `ErrorCodes.cs` (03629fa),
 *   `BlockFinderExtensions.cs` (02a728a), `EthRpcModule.TransactionExecutor.cs` (01fbc2f), `JsonRpcService.cs`.
 *   Releases before 2.0 reject a transaction with the name of its `AcceptTxResult`.
 * - Erigon 3: `txpoolcfg/txpoolcfg.go` (05916db), `rpchelper/helper.go` (00435fb), `history_reader_v3.go`.
 * - anvil 1.7.1 and hardhat 3.18.0: observed.
 */

export type ErrorKind =
  /** The node does not offer the method, or its namespace is disabled. */
  | 'unsupported'
  /** The node has not imported the block, or has dropped it in a reorg. */
  | 'unknownBlock'
  /** The node has the block, but not its state or proofs. */
  | 'prunedState'
  /** The node lacks old bodies, receipts or its transaction index. */
  | 'prunedHistory'
  /** The node, or a proxy in front of it, is busy or limits the rate of requests. */
  | 'overloaded'
  /** The node is still syncing, or has no transaction pool. */
  | 'unavailable'
  | 'timeout'
  | 'tooLarge'
  /** Drover has refused the call, because this node cannot limit its time or output. */
  | 'unbounded'
  | 'reverted'
  /** The transaction is already in the pool. */
  | 'alreadyKnown'
  /** A block includes the transaction, or another one with its nonce. */
  | 'nonceTooLow'
  /** The pool has another transaction of the sender, which this one may neither replace nor join. */
  | 'poolConflict'
  /** This node's pool or settings reject the transaction. Another node may accept it. */
  | 'poolPolicy'
  /** Any other failure of a call or transaction, which every execution client reports. */
  | 'rejected'
  /** Not in the table. */
  | 'other'

/**
 * geth's message for a row. If a row has none, the node's message is already geth's, except for the case of
 * its first letter.
 */
type GethMessage = string | ((found: RegExpExecArray, method: string) => string)
type Row = readonly [pattern: RegExp, kind: ErrorKind, geth?: GethMessage]

const NO_FUNDS = 'insufficient funds for gas * price + value'
export const NO_STATE = 'historical state is not available'
const NO_HISTORY = 'pruned history unavailable'
const NO_AUTHORIZATIONS = 'EIP-7702 transaction with empty auth list'
const UNDECODABLE = 'rlp: the transaction cannot be decoded'
const LOW_TIP = 'transaction gas price below minimum'
const WRONG_TYPE = 'transaction type not supported'
const WRONG_CHAIN = 'invalid sender: invalid chain id for signer'

const SERVER: readonly Row[] = [
  [/^the method \w+ does not exist\/is not available$/, 'unsupported'],
  [/^the method '\w+' is found .* is disabled for /i, 'unsupported'], // Nethermind, with -32600
  [/^method not (enabled|found)$/i, 'unsupported'], // Besu, with -32604
  [/^debug_\w+ requires commitment history|^the method is currently not implemented/, 'unsupported'], // Erigon
  [/^unimplemented$/, 'unsupported'], // reth
  [/^data did not match any variant of untagged enum EthRpcCall/, 'unsupported'], // anvil
  [/^response (too large|is too big)$/i, 'tooLarge', 'response too large'],
  [/^(request timed out|timeout expired)$/i, 'timeout', 'request timed out'],
  [/^execution (aborted \()?timeout/, 'timeout'],
  [/^server is busy|^too many requests|^(request )?limit exceeded$/i, 'overloaded'],
  [/^[\w ,/]{0,40}\brate.?(limit|exceeded)/i, 'overloaded'], // proxies
  [/^node is syncing|^syncing$/i, 'unavailable'],
  [/^historical state is temporarily unavailable/, 'unavailable'], // reth
  [/^initial sync is still in progress|^transaction pool not enabled/i, 'unavailable'], // Besu
  [/^(logs )?filter not found$/i, 'rejected', 'filter not found'],
  [/^transaction not found$/i, 'rejected'],
  [/^bad block not found in cache$/, 'rejected', 'bad block not found'], // reth, as an internal error
  [/^requested range exceeds maximum/i, 'rejected'], // Besu, with -32005, although a retry cannot help
]

const MISSING_DATA: readonly Row[] = [
  [/^(header (for hash )?not found|unknown block( error)?|(parent )?block not found)$/i, 'unknownBlock'],
  [/^block not found: |^header range not found|^no state found for block /, 'unknownBlock'], // reth
  [/^block (#|0x)?[\da-f]+ not found$/, 'unknownBlock'], // geth's and reth's tracers, Erigon
  [/^(block|header) (#\[.*\]|\{.*\}) not found$/, 'unknownBlock'], // geth's debug methods print Go values
  [/^header found, but block body is missing$/, 'unknownBlock'], // geth has deleted a side block, but cached its header
  [/^(block )?(0x)?[\da-f]+ could not be found$/i, 'unknownBlock'], // Nethermind
  [/^hash [\da-f]{64} is not currently canonical$/, 'unknownBlock'], // Erigon has no state of side chains
  [/^BlockOutOfRangeError|^resource not found$|^received invalid block tag /i, 'unknownBlock'], // dev nodes
  [/^(missing trie node|(required )?historical state|state (.* is )?not available)/, 'prunedState'],
  [/^state at block #\d+ is pruned|^distance to target block exceeds/, 'prunedState', NO_STATE], // reth
  [/^world state unavailable|^no state available for block/i, 'prunedState', NO_STATE], // Besu, Nethermind
  [/^([\w ]+: )?old data not available due to pruning/, 'prunedState', NO_STATE], // Erigon
  [/^eth_\w+ requires commitment history|^proofs are available only/, 'prunedState', NO_STATE], // Erigon
  [/^requested block is outside the head-capture witness cache/, 'prunedState', NO_STATE], // Erigon
  [/^(block \w+ )?pruned history|^block #\d+ is not available, history has/i, 'prunedHistory', NO_HISTORY],
  [/^transaction (indexing is in progress|lookup history unavailable)/, 'prunedHistory'],
  // geth sends these for a side block that it has deleted, but whose header is still in its cache.
  [/^failed to get logs for block #\d+ /, 'rejected'],
  [/^hash is not currently canonical$/, 'rejected'],
]

/** Rejections by the transaction pool, and the checks before a call, which most execution clients word alike. */
const VALIDATION: readonly Row[] = [
  [/^(already ?known|known transaction|(transaction )?already imported)/i, 'alreadyKnown', 'already known'],
  [/^existing txn? with same hash/, 'alreadyKnown', 'already known'],
  [/^nonce too low/i, 'nonceTooLow'],
  [/^OldNonce/, 'nonceTooLow', 'nonce too low'],
  [/^nonce too high/i, 'rejected'],
  [/^nonce ?(gap|too ?far)|^transaction nonce is too distant/i, 'rejected', 'nonce too high'],
  [/^insufficient funds for gas \* price \+ value: have (\d+) want (\d+)$/, 'rejected', shortfall],
  [/^insufficient funds for (gas \* price \+ value|transfer)/i, 'rejected'],
  [
    /^insufficient ?funds($|,|: cost)|^upfront (gas )?cost exceeds|^EVM error:? OutOfFunds/i,
    'rejected',
    NO_FUNDS,
  ],
  [/^replacement transaction underpriced/i, 'poolConflict'],
  [
    /^ReplacementNotAllowed|^could not replace existing/,
    'poolConflict',
    'replacement transaction underpriced',
  ],
  [/^intrinsic gas too low|^max fee per gas less than block base fee/i, 'rejected'],
  [/^intrinsic gas exceeds gas limit|^IntrinsicGas$/i, 'rejected', 'intrinsic gas too low'],
  [/^gas price below current base fee/i, 'rejected', 'max fee per gas less than block base fee'],
  [/^blob gas price below current/, 'rejected', 'max fee per blob gas less than block blob gas fee'],
  [/^max priority fee per gas higher than max fee per gas/i, 'rejected'],
  [/^max priority fee per gas exceeds/i, 'rejected', 'max priority fee per gas higher than max fee per gas'],
  [/^intrinsic gas too high|^tx\.gas_limit > env\.block/i, 'rejected', 'exceeds block gas limit'],
  [/^(transaction gas limit exceeds block|GasLimitExceeded)/i, 'rejected', 'exceeds block gas limit'],
  [/^gas limit (is )?too high|^transaction gas limit cap/i, 'rejected', 'transaction gas limit too high'],
  [/^invalid chain id for signer/i, 'rejected'],
  [/^invalid chain id($|,)|^wrong chainId|^InvalidTxChainId/i, 'rejected', WRONG_CHAIN],
  [/^chainId is required/i, 'poolPolicy', 'only replay-protected (EIP-155) transactions allowed over RPC'],
  [/^invalid (transaction )?signature$|^InvalidTxSignature/i, 'rejected', 'invalid sender'],
  [/^failed to recover sender|^FailedToResolveSender/, 'rejected', 'invalid sender'],
  [/^sender not an eoa/, 'rejected'],
  [/^sender is not an EOA|^SenderIsContract/, 'rejected', 'sender not an eoa'],
  [/^initcode too large/, 'rejected', 'max initcode size exceeded'],
  [/^transaction too large|^MaxTxSizeExceeded|^RLPTooLong/, 'rejected', 'oversized data'],
  [
    /^blobless blob transaction|^blob transactions must have/,
    'rejected',
    'blob transaction missing blob hashes',
  ],
  [/^too many blobs in|^max number of blobs exceeded/, 'rejected', 'transaction blob limit exceeded'],
  [/^blob transaction is a create transaction/, 'rejected', 'blob transaction of type create'],
  [/^no items in authorization list|^EIP-7702 transactions with an empty/, 'rejected', NO_AUTHORIZATIONS],
  [/^delegation nonce gap/, 'rejected', 'gapped-nonce tx from delegated accounts'],
  [/^pending transaction type conflict|^can't replace blob-txn/, 'poolConflict', 'address already reserved'],
  [/^address already reserved/, 'poolConflict'],
  [
    /^delegation authority has pending|^EIP-7702 .* already reserved/,
    'rejected',
    'authority already reserved',
  ],
  [/^failed to decode (signed )?transaction|^empty transaction data/i, 'rejected', UNDECODABLE],
  [/^(txpool is full|transaction underpriced|transaction gas price below minimum)/i, 'poolPolicy'],
  [/^(underpriced|fee too low|FeeTooLow)/, 'poolPolicy', 'transaction underpriced'],
  [/^\w+ sub-pool is full|^blobs limit in txpool is full/, 'poolPolicy', 'txpool is full'],
  [/^(gas price below configured|transaction priority fee below) minimum/i, 'poolPolicy', LOW_TIP],
  [/^tx fee \((\d+) wei\) exceeds the configured cap \((\d+) wei\)/, 'poolPolicy', feeOverCap],
  [/^transaction fee cap exceeded/i, 'poolPolicy', 'tx fee exceeds the configured cap'],
  [/^tx fee (.* )?exceeds the configured cap|^exceeds max transaction gas limit/, 'poolPolicy'],
  [/^(account|in-flight transaction) limit (exceeded|reached)/, 'poolPolicy'],
  [/^spammer$/, 'poolPolicy', 'account limit exceeded'],
  [/^transaction type not supported|^only replay-protected/, 'poolPolicy'],
  [
    /^(unsupported|invalid) transaction type$|^NotSupportedTxType|^fork supporting/i,
    'poolPolicy',
    WRONG_TYPE,
  ],
]

/** revm's halt reasons as reth and anvil print them, and Nethermind's `EvmExceptionType`. */
const HALTS: readonly Row[] = [
  [/^out of gas: (?:gas required exceeds|gas exhausted [a-z ]+): (\d+)$/i, 'rejected', outOfGas],
  [/^out of gas: invalid operand|^out of memory: /, 'rejected', 'gas uint64 overflow'],
  halt('OutOfGas', 'out of gas'),
  halt('InvalidFEOpcode', 'invalid opcode: INVALID'),
  halt('OpcodeNotFound|NotActivated|InvalidImmediateEncoding|BadInstruction', 'invalid opcode'),
  halt('InvalidJump|InvalidJumpDestination', 'invalid jump destination'),
  halt('StackUnderflow', 'stack underflow'),
  halt('StackOverflow', 'stack limit reached 1024 (1023)'),
  halt('OutOfOffset|AccessViolation', 'return data out of bounds'),
  halt('CreateCollision|TransactionCollision', 'contract address collision'),
  halt('CreateContractSizeLimit', 'max code size exceeded'),
  halt('CreateContractStartingWithEF|InvalidCode', 'invalid code: must not begin with 0xef'),
  halt('CreateInitCodeSizeLimit', 'out of gas: max initcode size exceeded'),
  halt('StateChangeDuringStaticCall|CallNotAllowedInsideStatic|StaticCallViolation', 'write protection'),
  halt('CallTooDeep', 'max call depth exceeded'),
  halt('OverflowPayment', 'gas uint64 overflow'),
  halt('PrecompileError(WithContext)?|PrecompileFailure', 'precompiled contract failed'),
]

/**
 * The first row that matches applies. Every pattern is anchored at the start, because a message may quote
 * text that the caller chose.
 */
export const ERROR_TABLE: readonly Row[] = [...SERVER, ...MISSING_DATA, ...VALIDATION, ...HALTS]

/**
 * geth's messages for the errors that do not depend on the node's head: a malformed call or transaction, or a
 * transaction that the node's settings exclude.
 */
export const HEAD_INDEPENDENT: readonly RegExp[] = [
  /^(invalid argument|missing value for|too many arguments|rlp: |typed transaction too short)/,
  /^maxFeePerBlobGas specified without/,
  /^(no transaction in genesis|genesis is not traceable)$/,
  /^(invalid (sender|chain id|transaction v, r, s)|oversized data|max initcode size|negative value|nonce has max)/,
  /^(intrinsic gas too low|insufficient gas for floor data|transaction gas limit too high|transaction type not)/,
  /^max (priority )?fee per gas higher than|^(set code tx|EIP-7702 transaction with empty|blob transaction)/,
  /^(tx fee (.* )?exceeds the configured cap|only replay-protected|transaction gas price below minimum)/,
]

function halt(names: string, geth: string): Row {
  return [new RegExp(`^(EVM error:? )?(${names})\\b`), 'rejected', geth]
}

function outOfGas([, gas]: RegExpExecArray, method: string): string {
  return method === 'eth_estimateGas' ? `gas required exceeds allowance (${gas})` : 'out of gas'
}

/** Rewords an error about insufficient funds as geth's pool does, if the call submits a transaction. */
function shortfall([message, have = '', want = '']: RegExpExecArray, method: string): string {
  if (method !== 'eth_sendRawTransaction') return message
  return `${NO_FUNDS}: balance ${have}, tx cost ${want}, overshot ${BigInt(want) - BigInt(have)}`
}

function feeOverCap([, fee, cap]: RegExpExecArray): string {
  const ether = (wei: string | undefined): string => (Number(wei) / 1e18).toFixed(2)
  return `tx fee (${ether(fee)} ether) exceeds the configured cap (${ether(cap)} ether)`
}
