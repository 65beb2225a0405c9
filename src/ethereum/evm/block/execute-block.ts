/**
 * Executes a block on its parent's state: system calls, transactions, requests, and withdrawals or rewards.
 * Supports Frontier to Amsterdam. Receipts before Byzantium contain intermediate state roots, so those blocks
 * also need the parent's state trie.
 */
import type { Delta } from '#ethereum/chain/delta/delta.ts'
import { deltaHash } from '#ethereum/chain/delta/delta-hash.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import type { Receipt } from '#ethereum/chain/transaction/receipt.ts'
import { isActive, type Rules } from '#ethereum/chain/fork/rules.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import type { TrieReader } from '#ethereum/chain/trie/rows.ts'
import { GAS_PER_BLOB } from '#ethereum/chain/block/verify-block.ts'
import { type Evm, threadEvm } from '#ethereum/revm/evm.ts'
import { type Pace, unpaced } from '#base/lib/pace.ts'
import { changesFrom, deltaFrom } from './block-changes.ts'
import { creditBlock } from './block-credits.ts'
import { needsSteps, type BlockResult, runInSteps } from './block-steps.ts'
import { transact } from './block-transaction.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { collectRequests } from './requests.ts'
import { callBeforeTransactions, type Failure } from './system-calls.ts'
import { transactionRunner } from './transaction-runner.ts'

export interface ExecutedBlock {
  readonly kind: 'executed'
  readonly receipts: readonly Receipt[]
  /**
   * The receipts as encoded for the receipts root, which a `Frame` reuses. Only `checkBlock` sets this field.
   */
  readonly encodedReceipts?: readonly Uint8Array[] | undefined
  /** Execution requests (EIP-7685), each as type ‖ data, ordered by type. Undefined before Prague. */
  readonly requests: readonly Uint8Array[] | undefined
  readonly delta: Delta
  readonly deltaHash: Uint8Array
  readonly gasUsed: bigint
  /** RLP of the block access list (EIP-7928), from Amsterdam on. */
  readonly accessList?: Uint8Array
}

/**
 * A block that breaks the rules (an invalid transaction, a failing system call), or that this release cannot
 * execute. If `missing` is present, the cause is instead that the view lacks those keys.
 */
export interface RejectedBlock extends Failure {
  readonly kind: 'rejected'
}

const U64_MAX = (1n << 64n) - 1n
/** The largest exponent of the blob base fee: e^88 is just below 2^128 wei. */
const BLOB_FEE_EXPONENT_MAX = 88n

export interface ExecutionOptions {
  /** The parent's state trie, as it is stored. Blocks before Byzantium are rejected without it. */
  readonly trie?: TrieReader | undefined
  /** Called before each transaction and periodically while code runs. It may throw to abort execution. */
  readonly pace?: Pace
}

/**
 * Executes a block and returns its receipts, requests and net delta, or the reason why it cannot be executed.
 * The caller must compare the results with the header; see `checkBlock`.
 *
 * @throws Fault wasm/trap, and anything that `view` or `pace` throws
 */
export function executeBlock(
  block: Block,
  rules: Rules,
  view: StateView,
  { trie, pace = unpaced }: ExecutionOptions = {},
): ExecutedBlock | RejectedBlock {
  const impossible = checkHeaderLimits(block, rules)
  if (impossible !== undefined) return { kind: 'rejected', ...impossible }

  // Blocks before Byzantium and the block of the DAO fork need a separate EVM session for each transaction.
  const run = needsSteps(rules)
    ? runInSteps(block, rules, view, { trie, pace })
    : runAtOnce(block, rules, view, pace)
  if ('reason' in run) return { kind: 'rejected', ...run }

  // Fields are listed explicitly here and below, because spreading `run` measurably slows an empty block.
  const { receipts, requests, gasUsed, changes, accessList } = run
  const delta = deltaFrom(changes, view)
  if ('reason' in delta) return { kind: 'rejected', ...delta }

  const hash = deltaHash(delta)
  return {
    kind: 'executed',
    receipts,
    requests,
    gasUsed,
    delta,
    deltaHash: hash,
    ...(accessList && { accessList }),
  }
}

/**
 * Executes the whole block in one EVM session, which collects the changes of all transactions and is
 * abandoned if the block fails.
 */
function runAtOnce(block: Block, rules: Rules, view: StateView, pace: Pace): Failure | BlockResult {
  const evm = threadEvm()
  evm.bind(view, environmentOf(block.header, rules, 'transaction'), pace)
  evm.begin()

  let run: Failure | Omit<BlockResult, 'changes'> | undefined
  try {
    run = runBlock(evm, block, rules, pace)
  } finally {
    if (run === undefined || 'reason' in run) evm.abandon()
  }
  if ('reason' in run) return run

  const changes = evm.finish()
  const { receipts, requests, gasUsed } = run
  return {
    receipts,
    requests,
    gasUsed,
    changes: changesFrom(changes, view, rules),
    accessList: changes.accessList,
  }
}

/** Runs the system calls, transactions, requests and credits of a block in the open EVM session. */
function runBlock(evm: Evm, block: Block, rules: Rules, pace: Pace): Failure | Omit<BlockResult, 'changes'> {
  const before = callBeforeTransactions(evm, block.header, rules)
  if (before !== undefined) return before

  const run = transactionRunner(evm, block, rules)
  const receipts: Receipt[] = []
  const gas = { regular: 0n, state: 0n }
  for (const [i] of block.transactions.entries()) {
    pace()

    // The block access list (EIP-7928) numbers the transactions from 1. The work after them gets the next
    // index.
    evm.accessIndex(i + 1)
    const failure = transact(run, block, i, { receipts, gas }, rules)
    if (failure !== undefined) return failure
  }

  evm.accessIndex(block.transactions.length + 1)
  const requests = isActive(rules, 'prague') ? collectRequests(evm, receipts, rules) : undefined
  if (requests !== undefined && 'reason' in requests) return requests

  // From Amsterdam on, the block's gas used is the larger of its two gas totals (EIP-8037).
  const larger = gas.regular > gas.state ? gas.regular : gas.state
  const gasUsed = isActive(rules, 'amsterdam') ? larger : (receipts.at(-1)?.cumulativeGasUsed ?? 0n)
  return creditBlock(evm, block, rules) ?? { receipts, requests, gasUsed }
}

/**
 * Rejects header values that are too large for revm, which no real chain reaches, and more blobs than the
 * fork allows (EIP-4844).
 */
export function checkHeaderLimits({ header }: Pick<Block, 'header'>, { blob }: Rules): Failure | undefined {
  const { gasLimit, baseFeePerGas = 0n, blobGasUsed = 0n, excessBlobGas = 0n } = header
  if (gasLimit > U64_MAX || baseFeePerGas > U64_MAX)
    return { reason: 'the header has a gas limit or base fee above 64 bits' }

  if (blob === undefined) return undefined
  if (excessBlobGas > blob.baseFeeUpdateFraction * BLOB_FEE_EXPONENT_MAX)
    return { reason: 'the header has a blob base fee above 128 bits' }
  // Skip the check on a chain without blobs, which may use `blobGasUsed` for something else.
  if (blob.max === 0 || blobGasUsed <= BigInt(blob.max) * GAS_PER_BLOB) return undefined
  return { reason: `the block has more than ${blob.max} blobs` }
}
