/**
 * eth_feeHistory, following geth's eth/gasprice/feehistory.go. Values are cached per block, so a long history
 * is cheap.
 */
import { blobBaseFee } from '#chain/block/fees.ts'
import { GAS_PER_BLOB } from '#chain/block/verify-block.ts'
import { utf8 } from '#lib/bytes.ts'
import { EncodedResult } from '#rpc/response.ts'
import { type Json, quantityText } from '#rpc/encode/encode.ts'
import { failed } from '#rpc/errors.ts'
import { cannotUnmarshal, goKind, invalidArgument } from '#rpc/decode/geth-hex.ts'
import { listOf, unmarshal } from '#rpc/decode/go-struct.ts'
import { numberSelector, readParams, required } from '#rpc/decode/params.ts'
import {
  type RpcContext,
  earliestNumber,
  findNumber,
  headerAt,
  prunedHistory,
} from '#replica/rpc/view/rpc-context.ts'
import type { Handlers } from '#replica/rpc/call/handler.ts'
import { tipsAt } from './block-tips.ts'
import { nextBlobFee, nextFee } from './fees.ts'

/** Longest eth_feeHistory range served on an RPC thread; longer ones run on a compute thread. */
const INLINE_BLOCKS_MAX = 32
const PERCENTILES_MAX = 100

export const feeHistoryMethods = { eth_feeHistory: feeHistory } satisfies Handlers

function feeHistory(params: unknown, context: RpcContext): Json | EncodedResult {
  const [requestedCount, selector, percentiles] = readParams(
    params,
    required(blockCount),
    required(numberSelector),
    required(floats),
  )
  if (requestedCount < 1) return { oldestBlock: '0x0', gasUsedRatio: null }
  checkPercentiles(percentiles)
  const last = findNumber(context, selector)
  if (last === undefined) {
    const requested = selector.kind === 'number' ? (selector.exact ?? selector.number) : 0
    throw failed(
      'server',
      `request beyond head block: requested ${requested}, head ${context.head.head.number}`,
    )
  }
  const count = Math.min(
    requestedCount,
    context.settings.feeHistoryBlocksMax,
    last - earliestNumber(context.snapshot) + 1,
  )
  if (last - count + 1 < context.snapshot.chainFrom) throw prunedHistory(context)
  if (count < 1) return { oldestBlock: '0x0', gasUsedRatio: null }
  if (count > INLINE_BLOCKS_MAX) context.offloadNow?.()
  const first = last - count + 1
  const segments: Segment[] = []
  for (let from = first, to; from <= last; from = to + 1) {
    context.pace()
    to = Math.min(last, from - (from % SEGMENT_BLOCKS) + SEGMENT_BLOCKS - 1)
    segments.push(segmentAt(context, { from, to }, percentiles))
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
function segmentAt(
  context: RpcContext,
  { from, to }: { readonly from: number; readonly to: number },
  percentiles: readonly number[],
): Segment {
  const make = (): Segment => {
    const reward: string[][] = []
    const blocks = Array.from({ length: to - from + 1 }, (_, i) => {
      context.pace()
      const fees = feesAt(context, from + i)
      reward.push(rewards(context, { number: from + i, ...fees }, percentiles))
      return fees
    })
    const lists = {
      reward: itemsText(reward),
      baseFeePerGas: itemsText(blocks.map(({ baseFee }) => baseFee)),
      gasUsedRatio: itemsText(blocks.map(({ gasUsed, gasLimit }) => gasUsed / gasLimit)),
      baseFeePerBlobGas: itemsText(blocks.map(({ blobFee }) => blobFee)),
      blobGasUsedRatio: itemsText(blocks.map(({ blobGasUsedRatio }) => blobGasUsedRatio)),
    }
    return { lists, heldBytes: Object.values(lists).reduce((sum, { length }) => sum + length, 0) }
  }
  const key = `fee history ${from} ${context.snapshot.hashAt(to)} ${percentiles.join()}`
  return context.cache.get(key, make) as Segment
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
const FEES_BYTES = 150

function feesAt(context: RpcContext, number: number): BlockFees {
  const { cache, config, snapshot } = context
  const make = (): BlockFees => {
    const { baseFeePerGas, gasUsed, gasLimit, excessBlobGas, blobGasUsed, timestamp } = headerAt(
      context,
      number,
    )
    const { blob } = config.rulesAt(number, timestamp)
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
  return cache.get(`fees ${snapshot.hashAt(number)}`, make) as BlockFees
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

/**
 * Parses Go's math.HexOrDecimal64: a 64-bit number, or a hex or decimal string.
 */
function blockCount(value: unknown, index: number): number {
  // Use the JSON text as written, including escapes.
  const written = JSON.stringify(value)
  const text = typeof value === 'string' ? written.slice(1, -1) : written
  if (text === '') return 0
  const number = /^(0[xX][0-9a-fA-F]+|\d+)$/.test(text) ? bigintOf(text) : undefined
  if (number === undefined || number > UINT64_MAX)
    throw invalidArgument(index, `invalid hex or decimal integer ${JSON.stringify(text)}`)
  return Number(number)
}
const UINT64_MAX = 2n ** 64n - 1n

/** Parses an integer, ignoring leading zeros. Without them, no 64-bit number exceeds 20 characters. */
function bigintOf(text: string): bigint | undefined {
  const short = text.replace(/^(0[xX])?0*(?=.)/, (prefix) => (/x/i.test(prefix) ? '0x' : ''))
  return short.length > 20 ? undefined : BigInt(short)
}

function floats(value: unknown, index: number): readonly number[] {
  return unmarshal((remembered) =>
    (listOf(value, { index, type: '[]float64' }, remembered) ?? []).map((one) => {
      if (typeof one === 'number') return one
      if (one !== null) remembered.error ??= cannotUnmarshal(goKind(one), { index, type: 'float64' })
      return 0
    }),
  )
}

function checkPercentiles(percentiles: readonly number[]): void {
  if (percentiles.length > PERCENTILES_MAX)
    throw failed('server', `invalid reward percentile: over the query limit ${PERCENTILES_MAX}`)
  for (const [i, one] of percentiles.entries()) {
    if (one < 0 || one > 100) throw failed('server', `invalid reward percentile: ${fixed(one)}`)
    const before = percentiles[i - 1]
    if (before !== undefined && one <= before)
      throw failed('server', `invalid reward percentile: #${i - 1}:${fixed(before)} >= #${i}:${fixed(one)}`)
  }
}

/** Formats like Go's %f, which never uses an exponent. */
function fixed(number: number): string {
  return Math.abs(number) < 1e21 ? number.toFixed(6) : `${BigInt(number)}.000000`
}
