/**
 * eth_feeHistory, following geth's eth/gasprice/feehistory.go. Values are cached per block, so a long history
 * is cheap.
 */
import { blobBaseFee } from '#ethereum/chain/block/fees.ts'
import { GAS_PER_BLOB } from '#ethereum/chain/block/verify-block.ts'
import { utf8 } from '#base/lib/bytes.ts'
import type { Steps } from '#base/lib/steps.ts'
import { EncodedResult } from '#ethereum/rpc/server/response.ts'
import { type Json, quantityText } from '#ethereum/rpc/encode/encode.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import { EMPTY_FEE_HISTORY, feeHistoryParams } from '#ethereum/rpc/decode/fee-history.ts'
import {
  type RpcContext,
  earliestNumber,
  findNumber,
  headerAt,
  prunedHistory,
} from '#replica/rpc/view/rpc-context.ts'
import type { Handlers } from '#replica/rpc/call/handler.ts'
import { rulesOfBlock } from '#replica/rpc/view/block-rules.ts'
import { tipsAt } from './block-tips.ts'
import { nextBlobFee, nextFee } from './fees.ts'

export const feeHistoryMethods = { eth_feeHistory: feeHistory } satisfies Handlers

function* feeHistory(params: unknown, context: RpcContext): Steps<Json | EncodedResult> {
  const [requestedCount, selector, percentiles] = feeHistoryParams(params)
  if (requestedCount < 1) return EMPTY_FEE_HISTORY

  const last = findNumber(context, selector)
  if (last === undefined) {
    const requested = selector.kind === 'number' ? (selector.exact ?? selector.number) : 0
    throw failed(
      'server',
      `request beyond head block: requested ${requested}, head ${context.head.head.number}`,
    )
  }

  // Clamp the count to the server's limit, and to the blocks from `earliest` up to `last`. Fail if the range
  // then begins before the oldest block in this store (`chainFrom`).
  const count = Math.min(
    requestedCount,
    context.settings.feeHistoryBlocksMax,
    last - earliestNumber(context.storeView) + 1,
  )
  if (last - count + 1 < context.storeView.chainFrom) throw prunedHistory(context)
  if (count < 1) return EMPTY_FEE_HISTORY

  const first = last - count + 1
  const segments: Segment[] = []
  for (let from = first; from <= last;) {
    context.pace()
    const to = Math.min(last, from - (from % SEGMENT_BLOCKS) + SEGMENT_BLOCKS - 1)
    segments.push(yield* segmentAt(context, { from, to }, percentiles))
    from = to + 1
  }

  const newest = headerAt(context, last)
  const list = (name: keyof Segment['lists'], next?: string): string =>
    `"${name}":[${segments.map(({ lists }) => lists[name]).join()}${next === undefined ? '' : `,"${next}"`}]`
  const members = [
    `"oldestBlock":"${quantityText(first)}"`,
    ...(percentiles.length > 0 ? [list('reward')] : []),
    list('baseFeePerGas', quantityText(nextFee(context, newest))),
    list('gasUsedRatio'),
    list('baseFeePerBlobGas', quantityText(nextBlobFee(context, newest) ?? 0n)),
    list('blobGasUsedRatio'),
  ]
  return new EncodedResult(utf8(`{${members.join()}}`))
}

/** The fee history of a run of consecutive blocks: the items of each result array, as JSON text. */
interface Segment {
  readonly lists: Readonly<
    Record<'reward' | 'baseFeePerGas' | 'gasUsedRatio' | 'baseFeePerBlobGas' | 'blobGasUsedRatio', string>
  >
  readonly heldBytes: number
}

/** Segments are aligned to multiples of this, so that later queries can reuse them. */
const SEGMENT_BLOCKS = 32

/** Returns a segment, cached under the hash of its last block, which commits to all earlier blocks. */
function* segmentAt(
  context: RpcContext,
  { from, to }: { readonly from: number; readonly to: number },
  percentiles: readonly number[],
): Steps<Segment> {
  const key = `fee history ${from} ${context.storeView.hashAt(to)} ${percentiles.join()}`
  const cached = context.cache.get<Segment>(key, () => undefined)
  if (cached !== undefined) return cached

  const { storeView } = context
  const numbers = Array.from({ length: to - from + 1 }, (_, i) => from + i)

  // Load the headers from disk together, unless they are few and probably in memory already.
  if (storeView.pageCache.isWorthSampling(numbers.length))
    storeView.pageCache.prefetch(numbers, (number) => feesAt(context, number))

  const reward: string[][] = []
  const blocks: BlockFees[] = []
  for (const number of numbers) {
    if (context.isSliceOver?.()) yield
    context.pace()
    const fees = feesAt(context, number)
    blocks.push(fees)
    reward.push(rewards(context, { number, ...fees }, percentiles))
  }

  const lists = {
    reward: itemsText(reward),
    baseFeePerGas: itemsText(blocks.map(({ baseFee }) => baseFee)),
    gasUsedRatio: itemsText(blocks.map(({ gasUsed, gasLimit }) => gasUsed / gasLimit)),
    baseFeePerBlobGas: itemsText(blocks.map(({ blobFee }) => blobFee)),
    blobGasUsedRatio: itemsText(blocks.map(({ blobGasUsedRatio }) => blobGasUsedRatio)),
  }

  const segment = { lists, heldBytes: Object.values(lists).reduce((sum, { length }) => sum + length, 0) }
  context.cache.set(key, segment)
  return segment
}

function itemsText(items: readonly Json[]): string {
  return JSON.stringify(items).slice(1, -1)
}

/** The values from one header, formatted for the response. */
interface BlockFees {
  readonly baseFee: string
  readonly gasUsed: number
  readonly gasLimit: number
  readonly blobFee: string
  readonly blobGasUsedRatio: number
  readonly heldBytes: number
}
/** The cache memory that one `BlockFees` takes. */
const FEES_BYTES = 150

function feesAt(context: RpcContext, number: number): BlockFees {
  const { cache, storeView } = context
  const make = (): BlockFees => {
    const { baseFeePerGas, gasUsed, gasLimit, excessBlobGas, blobGasUsed, timestamp } = headerAt(
      context,
      number,
    )
    const { blob } = rulesOfBlock(context, number, timestamp)
    return {
      baseFee: quantityText(baseFeePerGas ?? 0n),
      gasUsed: Number(gasUsed),
      gasLimit: Number(gasLimit),
      blobFee: quantityText(blob && excessBlobGas !== undefined ? blobBaseFee(excessBlobGas, blob) : 0n),
      blobGasUsedRatio:
        blob?.max && blobGasUsed !== undefined
          ? Number(blobGasUsed) / Number(BigInt(blob.max) * GAS_PER_BLOB)
          : 0,
      heldBytes: FEES_BYTES,
    }
  }
  return cache.get(`fees ${storeView.hashAt(number)}`, make) as BlockFees
}

/** Returns the tips at the given percentiles, weighted by gas used. */
function rewards(
  context: RpcContext,
  { number, gasUsed }: { readonly number: number; readonly gasUsed: number },
  percentiles: readonly number[],
): string[] {
  if (percentiles.length === 0) return []
  const { tips, cumulativeGas } = tipsAt(context, number)

  let at = 0
  return percentiles.map((percentile) => {
    const threshold = Math.floor((gasUsed * percentile) / 100)
    while ((cumulativeGas[at] as number) < threshold && at < tips.length - 1) at++
    return quantityText(tips[at] ?? 0)
  })
}
