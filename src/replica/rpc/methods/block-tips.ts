/**
 * Extracts the priority fees (tips) that a block's transactions paid. The gas price oracle and eth_feeHistory
 * read a sliding window of the same blocks, so tips are cached by block hash. They are read directly from the
 * stored bytes, because decoding the transactions costs ten times as much.
 */
import { tipOf } from '#ethereum/rpc/encode/transaction-bytes.ts'
import { type RpcContext, headerAt, needsExecutionClient } from '#replica/rpc/view/rpc-context.ts'
import { requireRules } from '#replica/rpc/view/block-rules.ts'

/** Wei per gas; a bigint if it is not a safe integer. */
export type Tip = number | bigint

export interface BlockTips {
  /** The tips of all transactions, in ascending order. */
  readonly tips: readonly Tip[]
  /** Cumulative gas used, in the order of `tips`. */
  readonly cumulativeGas: readonly number[]
  /** The block's `SAMPLES` lowest tips that geth's gas price oracle would consider (see `samplesOf`). */
  readonly samples: readonly Tip[]
  /** The memory that this entry takes in the cache. */
  readonly heldBytes: number
}

/** geth's oracle samples this many tips of each block. */
const SAMPLES = 3
/** geth's oracle ignores tips below this many wei. */
const SAMPLED_FROM = 2
/** The cache memory that the tip and the cumulative gas of one transaction take. */
const BYTES_PER_TRANSACTION = 16

/** Returns the tips of a block, from the cache if possible. */
export function tipsAt(context: RpcContext, number: number): BlockTips {
  const { cache, storeView } = context
  return cache.get(`tips ${storeView.hashAt(number)}`, () => readTips(context, number)) as BlockTips
}

/** The tip of one transaction, and the gas that it used. */
interface Paid {
  readonly tip: Tip
  readonly gas: number
  /** True if the sender is the block's beneficiary. */
  readonly isOwn: boolean
}

function readTips(context: RpcContext, number: number): BlockTips {
  // Leave the call to the node if the block lacks trusted rules, or has parts whose layout Drover does not know.
  requireRules(context, number)
  if (context.storeView.annex(number)?.hasUnknownParts)
    throw needsExecutionClient('the fees of new transaction types')

  const { baseFeePerGas = 0n, beneficiary } = headerAt(context, number)
  const gasUsed = context.storeView.gasUsed(number)
  const paid: Paid[] = []
  context.storeView.visitTransactions(number, (bytes, transactionAt, senderAt) => {
    const isOwn = beneficiary.every((byte, i) => byte === bytes[senderAt + i])
    paid.push({ tip: tipOf(bytes, transactionAt, baseFeePerGas), gas: gasUsed?.[paid.length] ?? 0, isOwn })
  })
  paid.sort((a, b) => compareTips(a.tip, b.tip))

  let sum = 0
  return {
    tips: paid.map(({ tip }) => tip),
    cumulativeGas: paid.map(({ gas }) => (sum += gas)),
    samples: samplesOf(paid),
    heldBytes: BYTES_PER_TRANSACTION * paid.length,
  }
}

/** Orders tips from low to high. Subtraction would not do, because numbers and bigints are mixed. */
export function compareTips(a: Tip, b: Tip): number {
  if (a < b) return -1
  return a > b ? 1 : 0
}

/** Returns the lowest of the sorted tips, ignoring tiny ones and those paid by the block's own beneficiary. */
function samplesOf(paid: readonly Paid[]): Tip[] {
  const samples: Tip[] = []
  for (const { tip, isOwn } of paid) {
    if (samples.length === SAMPLES) break
    if (tip >= SAMPLED_FROM && !isOwn) samples.push(tip)
  }
  return samples
}
