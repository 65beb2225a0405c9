/**
 * Request handling shared by the stateful and stateless executors: encoding, checking and comparing frames,
 * rejecting blocks, and building Engine API payloads.
 */
import { describeBlock } from '#chain/block/block-ref.ts'
import { type Block, type Frame, refOf } from '#chain/block/frame.ts'
import { requestsHash } from '#chain/block/roots.ts'
import { type ChainConfig, hasReached } from '#chain/fork/rules.ts'
import type { Receipt } from '#chain/transaction/receipt.ts'
import { depositsIn } from '#evm/block/requests.ts'
import { concatBytes, equalBytes, toHex } from '#lib/bytes.ts'
import type { Compressor } from '#io/compress.ts'
import type { Logger } from '#io/logger.ts'
import type { MasterMetrics } from '#master/metrics.ts'
import { encodeFrame } from '#feed/codec/frame.ts'
import { checkFrame } from '#feed/codec/frame-check.ts'
import { newPayload, type PayloadExtras, noPayloadReason } from './engine-payload.ts'
import type { EncodedFrame, FeedFrame, PayloadResult, BlockRejection } from './messages.ts'
import { type DeltaDifference, firstDifference } from '#chain/delta/delta-difference.ts'
import { parseChainConfig } from '#chain/fork/fork-schedule.ts'

/** Encodes and compresses a frame for the feed, and attaches the metadata that its records carry. */
export function toEncodedFrame(frame: Frame, compress: Compressor): EncodedFrame {
  const { header } = frame.block
  return {
    block: refOf(header),
    parent: header.parentHash,
    bytes: encodeFrame(frame, compress),
    deltaHash: toHex(frame.deltaHash),
    level: frame.level,
  }
}

const WRONG_BLOCK = 'block does not match its header; not publishing it, and staying at its parent'
const WRONG_WITNESS = 'witness from execution client lacks state that the block reads; staying at its parent'

/** Logs and counts a rejected block. */
export function rejectBlock(
  rejection: BlockRejection,
  { log, metrics }: { readonly log: Logger; readonly metrics: MasterMetrics },
): { rejection: BlockRejection } {
  metrics.blocksRejected.add(1)
  const { block, field, expected, computed } = rejection
  const fields = { block: describeBlock(block), field, expected, computed }
  log.error(field === 'witness' ? WRONG_WITNESS : WRONG_BLOCK, fields)
  return { rejection }
}

/** Checks and decodes another master's frame, or returns why it cannot be applied. */
export function checkFeedFrame(
  feedFrame: FeedFrame,
  compress: Compressor,
): { readonly frame: Frame } | { readonly reason: string } {
  const verdict = checkFrame(feedFrame.bytes, feedFrame, 'strict', compress)
  if (verdict.kind === 'bad') return { reason: verdict.reason }
  return feedFrame.level === 'none' ? { reason: 'no master has verified it' } : { frame: verdict.frame }
}

export function compareFrames(
  frames: readonly FeedFrame[],
  compress: Compressor,
): DeltaDifference | undefined {
  const [one, other] = frames.map((feedFrame) => checkFrame(feedFrame.bytes, feedFrame, 'digest', compress))
  if (one?.kind !== 'good' || other?.kind !== 'good') return undefined
  return firstDifference(one.frame.delta, other.frame.delta)
}

/**
 * Builds the `engine_newPayload` call for a frame from the feed.
 *
 * @param deps.execute returns the fields that require executing the block
 * @param deps.unknown the result if `execute` cannot provide them
 */
export function buildPayload(
  feedFrame: FeedFrame,
  parts: {
    readonly config: ChainConfig
    readonly compress: Compressor
    readonly execute: (block: Block) => PayloadExtras | undefined
    readonly unknown: PayloadResult
  },
): PayloadResult {
  const verdict = checkFrame(feedFrame.bytes, feedFrame, 'strict', parts.compress)
  if (verdict.kind === 'bad') return { kind: 'never', reason: verdict.reason }
  const { block, receipts } = verdict.frame
  const isUnknown = parts.config.unknownForks.some((fork) => hasReached(block.header, fork))
  const reason = isUnknown ? 'this release does not support its fork' : noPayloadReason(block)
  if (reason !== undefined) return { kind: 'never', reason }
  const outside = withoutExecution(block, receipts, parts.config) ?? parts.execute(block)
  if (outside === undefined) return parts.unknown
  const { number, timestamp, withdrawalsRoot } = block.header
  const isOwnRoot = parts.config.rulesAt(number, timestamp).set.withdrawalsAccount !== undefined
  return { kind: 'payload', ...newPayload(block, { ...outside, ...(isOwnRoot && { withdrawalsRoot }) }) }
}

/**
 * Derives a block's requests (EIP-7685) without executing it. Usually there are none, or only deposits, which
 * follow from the logs. Returns undefined if the header's requests hash shows that there are others, or if
 * the block has an access list.
 */
function withoutExecution(
  { header }: Block,
  receipts: readonly Receipt[],
  config: ChainConfig,
): PayloadExtras | undefined {
  if (header.requestsHash === undefined) return {}
  if (header.blockAccessListHash !== undefined) return undefined
  const deposits = depositsIn(
    receipts.flatMap(({ logs }) => logs),
    config.rulesAt(header.number, header.timestamp),
  )
  const requests = deposits instanceof Uint8Array ? [concatBytes(Uint8Array.of(0), deposits)] : []
  return equalBytes(requestsHash(requests), header.requestsHash) ? { requests } : undefined
}

/**
 * Creates a chain config parser that memoizes its last result. Each block comes with its client's config,
 * which rarely changes.
 */
export function createConfigParser(): (text: string) => ChainConfig {
  let last: { readonly text: string; readonly config: ChainConfig } | undefined
  return (text) => {
    if (last?.text !== text) last = { text, config: parseChainConfig(JSON.parse(text)) }
    return last.config
  }
}
