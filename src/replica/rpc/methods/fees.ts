/**
 * Fee methods. The suggested priority fee (tip) is the node's, which masters announce for each head. If none
 * has been announced, the tip comes from geth's gas price oracle (eth/gasprice) with its default settings.
 * The fees of the next block are computed from stored blocks.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { blobBaseFee, nextExcessBlobGas } from '#ethereum/chain/block/fees.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { readParams } from '#ethereum/rpc/decode/params.ts'
import {
  type RpcContext,
  headerAt,
  needsExecutionClient,
  prunedHistory,
} from '#replica/rpc/view/rpc-context.ts'
import type { Handlers } from '#replica/rpc/call/handler.ts'
import { rulesOfBlock } from '#replica/rpc/view/block-rules.ts'
import { compareTips, type Tip, tipsAt } from './block-tips.ts'

/** geth's defaults: the 60th percentile of the lowest tips of each of the last 20 blocks. */
const ORACLE = {
  blocks: 20,
  percentile: 60,
  max: 500_000_000_000n,
  start: 1_000_000n,
} as const

/** Suggests a priority fee in wei per gas. */
export type TipOracle = (context: RpcContext) => bigint

/** Creates an oracle that prefers the tip announced by a master, and otherwise computes one from recent blocks. */
export function createTipOracle(): TipOracle {
  let memo: { readonly hash: BlockHash; readonly tip: bigint } | undefined
  const fromBlocks: TipOracle = (context) => {
    const { hash } = context.head.head
    if (memo?.hash !== hash) memo = { hash, tip: suggestTip(context) }
    return memo.tip
  }

  return (context) => {
    const { number, timestamp } = headerAt(context, context.head.head.number)
    rulesOfBlock(context, number, timestamp) // forwards the call if the head has no trusted rules
    return announcedTip(context) ?? atLeastMinimum(fromBlocks(context), context)
  }
}

/** Returns the priority fee that the nodes suggest at the head, in wei per gas, if a master has announced it. */
export function announcedTip(context: RpcContext): bigint | undefined {
  const tip = context.clientTip?.(context.head.head)
  return tip === undefined ? undefined : atLeastMinimum(BigInt(tip), context)
}

function atLeastMinimum(tip: bigint, { settings }: RpcContext): bigint {
  const floor = BigInt(settings.minPriorityFee)
  return tip < floor ? floor : tip
}

export function feeMethods(suggestedTip: TipOracle) {
  return {
    eth_gasPrice: (params, context) => {
      readParams(params)
      return quantityText(
        suggestedTip(context) + (headerAt(context, context.head.head.number).baseFeePerGas ?? 0n),
      )
    },
    eth_maxPriorityFeePerGas: (params, context) => {
      readParams(params)
      return quantityText(suggestedTip(context))
    },
    eth_baseFee: (params, context) => {
      readParams(params)
      return quantityText(nextFee(context, headerAt(context, context.head.head.number)))
    },
    eth_blobBaseFee: (params, context) => {
      readParams(params)
      const fee = nextBlobFee(context, headerAt(context, context.head.head.number))
      return fee === undefined ? null : quantityText(fee)
    },
  } satisfies Handlers
}

/**
 * Computes a tip from stored blocks, with the method that the chain's rule set names (`by`). The result is at
 * least the rule set's minimum, and at most geth's maximum.
 */
function suggestTip(context: RpcContext): bigint {
  const header = headerAt(context, context.head.head.number)
  const { by, min } = rulesOfBlock(context, header.number, header.timestamp).set.tips
  const tip = by === 'capacity' ? tipByCapacity(context, header) : tipByPercentile(context)

  if (tip > ORACLE.max) return ORACLE.max
  return tip < min ? min : tip
}

/**
 * Implements op-geth's oracle. It returns zero if the block had the capacity for another copy of its largest
 * transaction, and otherwise the block's median tip plus 10 %.
 */
function tipByCapacity(context: RpcContext, { number, gasUsed, gasLimit }: Header): bigint {
  if (number < context.storeView.chainFrom) throw prunedHistory(context)

  const largest = (context.storeView.gasUsed(number) ?? []).reduce((most, gas) => Math.max(most, gas), 0)
  if (gasUsed + BigInt(largest) <= gasLimit) return 0n

  const { tips } = tipsAt(context, number)
  const median = BigInt(tips[tips.length >> 1] ?? 0)
  return median + median / 10n
}

/** Implements geth's oracle: returns a percentile of the lowest tips of recent blocks. */
function tipByPercentile(context: RpcContext): bigint {
  const results: Tip[] = []
  let number = context.head.head.number
  let sampled = 0
  let limit: number = ORACLE.blocks
  // The store's oldest block is `chainFrom`. A store that started without a state, and so not at genesis,
  // cannot compute the tip until it has all blocks of the window.
  if (context.storeView.hasPartialState && Math.max(0, number - limit) < context.storeView.chainFrom)
    throw prunedHistory(context)

  for (; sampled < limit && number > context.storeView.chainFrom; sampled++, number--) {
    context.pace()
    const { samples } = tipsAt(context, number)
    // A *sample* is one of a block's three lowest tips, and a block without any contributes `ORACLE.start`.
    // As in geth, a block with at most one sample extends the window by one block, up to twice its size, as
    // long as the samples so far and one for each remaining block would be fewer than that doubled size.
    if (samples.length <= 1 && results.length + 1 + (limit - sampled) < 2 * ORACLE.blocks)
      limit = Math.min(limit + 1, 2 * ORACLE.blocks)
    results.push(...(samples.length === 0 ? [ORACLE.start] : samples))
  }

  if (results.length === 0) return ORACLE.start
  results.sort(compareTips)
  return BigInt(results[Math.floor(((results.length - 1) * ORACLE.percentile) / 100)] as Tip)
}

/** Returns the base fee of the block after `header`. */
export function nextFee(context: RpcContext, header: Header): bigint {
  const { fork, set } = rulesOfBlock(context, header.number + 1, header.timestamp)
  const beforeLondon =
    header.baseFeePerGas === undefined && !['london', 'arrowGlacier', 'grayGlacier', 'merge'].includes(fork)
  const fee = beforeLondon ? 0n : set.nextBaseFee(header)
  if (fee === undefined) throw needsExecutionClient('the next base fee')
  return fee
}

/** Returns the blob base fee of the block after `header`, or undefined before blobs are enabled. */
export function nextBlobFee(context: RpcContext, header: Header): bigint | undefined {
  const rules = rulesOfBlock(context, header.number + 1, header.timestamp)
  return rules.blob && blobBaseFee(nextExcessBlobGas(header, rules, rules.blob), rules.blob)
}
