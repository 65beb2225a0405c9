/**
 * Helpers of the executor, the master's thread that turns blocks into verified frames. They execute or reject
 * a block, encode and compare frames, and build the Engine API's payloads.
 */
import { blockOfFlat, type FlatBlock } from '#ethereum/chain/block/flat-block.ts'
import { type Block, type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { hasUnknownParts } from '#ethereum/chain/block/opaque.ts'
import { requestsHash } from '#ethereum/chain/block/roots.ts'
import { deltaHash } from '#ethereum/chain/delta/delta-hash.ts'
import { type ChainConfig, hasReached, isActive, type Rules } from '#ethereum/chain/fork/rules.ts'
import type { Receipt } from '#ethereum/chain/transaction/receipt.ts'
import type { Mismatch } from '#ethereum/evm/block/derive-block.ts'
import { depositsIn } from '#ethereum/evm/block/requests.ts'
import { concatBytes, equalBytes, toHex } from '#base/lib/bytes.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import type { Compressor } from '#base/io/compress.ts'
import { estimateRowsOf } from '#store/progress/commit-size.ts'
import { encodeFlatFrame, type FlatFrame, flattenFrame } from '#cluster/feed/codec/frame.ts'
import { checkFrame } from '#cluster/feed/codec/frame-check.ts'
import { newPayload, type PayloadExtras, noPayloadReason } from './engine-payload.ts'
import type {
  BlockRejection,
  EncodedFrame,
  ExecutionInput,
  FeedFrame,
  PayloadResult,
  ProvenBlock,
} from './messages.ts'
import { decodeWithSenders } from './shared-senders.ts'
import { type DeltaDifference, firstDifference } from '#ethereum/chain/delta/delta-difference.ts'
import { parseChainConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import { assert } from '#base/lib/assert.ts'

/** Encodes and compresses a frame for the feed, and attaches the metadata that its records carry. */
export function toEncodedFrame(frame: FlatFrame, compress: Compressor): EncodedFrame {
  const { header, withoutRules, receipts, logCount } = frame.block
  return {
    block: refOf(header),
    parent: header.parentHash,
    bytes: encodeFlatFrame(frame, compress),
    deltaHash: toHex(frame.deltaHash),
    level: frame.level,
    ...(withoutRules && { withoutRules }),
    rows: estimateRowsOf(frame.delta, { transactions: receipts.lengths.length, logs: logCount }),
  }
}

/** Builds the frame of a block that was proven without executing it. */
export function provenFrame(proven: ProvenBlock): FlatFrame {
  return { ...proven, deltaHash: deltaHash(proven.delta), level: 'root' }
}

/**
 * Decodes a block and calls `execute` with it and its rules. An error in execution rejects the block instead of
 * ending the master, which can still prove it in another way.
 *
 * @throws Fault master/client-bad-response, store/*
 */
export function executeOrReject<T extends object>(
  { block, withoutRules, unprovenState }: ExecutionInput,
  deps: { readonly config: ChainConfig; readonly recoverAhead?: Parameters<typeof decodeWithSenders>[2] },
  execute: (block: Block, rules: Rules) => T | Executed | Mismatch,
): T | { readonly frame: FlatFrame } | { readonly rejection: BlockRejection } {
  const { header } = block
  const reject = (details: Omit<BlockRejection, 'block'>) => ({
    rejection: { block: refOf(header), ...details },
  })

  try {
    const rules = deps.config.rulesAt(header.number, header.timestamp)
    const decoded =
      'rlp' in block ? decodeWithSenders(block, rules.fork, deps.recoverAhead) : unflattened(block)
    const outcome = execute(decoded, rules)

    if (isMismatch(outcome)) {
      // The mismatch says nothing about the block or the rules if the parent's state came without proofs, or
      // if some input was missing.
      const isInconclusive = unprovenState !== undefined || lacksInput(outcome, rules)
      return reject({
        ...outcome.difference,
        ...(outcome.deltaHash && { deltaHash: toHex(outcome.deltaHash) }),
        ...(isInconclusive && { isInconclusive }),
      })
    }
    if (!isExecuted(outcome)) return outcome
    const frame = flattenFrame(outcome.frame)
    if (withoutRules === undefined) return { frame }

    // Mark the frame, because the rules under which it was executed are not trusted. `clientJson` records how
    // the node's JSON for the block differs from Drover's.
    assert(frame.level === 'root', 'only a state root proves a block without trusted rules')
    const { clientJson } = withoutRules
    return {
      frame: { ...frame, block: { ...frame.block, withoutRules: true, ...(clientJson && { clientJson }) } },
    }
  } catch (error) {
    // Pass on faults of the node's response and of the store, because the block is not their cause.
    if (/^(master|store)\//.test(faultCode(error) ?? '')) throw error
    return reject({ field: 'execution', expected: 'a result', computed: messageOf(error) })
  }
}

function unflattened(block: Block | FlatBlock): Block {
  return 'hashes' in block ? blockOfFlat(block) : block
}

interface Executed {
  readonly frame: Frame
}

function isExecuted(outcome: object): outcome is Executed {
  return 'frame' in outcome
}

function isMismatch(outcome: object): outcome is Mismatch {
  return 'difference' in outcome
}

/** Returns whether a mismatch may be caused by input that the master lacks, and not by the block or the rules. */
function lacksInput({ difference: { field }, ...executed }: Mismatch, rules: Rules): boolean {
  // The witness lacked state that execution needed, so that execution ended without a delta.
  if (field === 'witness' && executed.deltaHash === undefined) return true
  // The values that the changed keys had before the block came from a corrupt local store.
  if (field === 'before') return true
  // Before Cancun, a transaction may need all slots of a contract that it destroys and creates again.
  if (field === 'transactions' && !isActive(rules, 'cancun')) return true

  // Some chains change the state with transactions that no block contains.
  return rules.set.hasUnprovenTransactions === true
}

/** Returns the first key in which the deltas of two frames differ, or undefined if there is none or a frame is bad. */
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
 * @param parts.execute returns the fields that require executing the block, or why it cannot
 */
export function buildPayload(
  feedFrame: FeedFrame,
  parts: {
    readonly config: ChainConfig
    readonly compress: Compressor
    readonly execute: (block: Block, rules: Rules) => PayloadExtras | { readonly reason: string }
  },
): PayloadResult {
  const checked = checkFrame(feedFrame.bytes, feedFrame, 'strict', parts.compress)
  if (checked.kind === 'bad') return { reason: checked.reason }

  const { block, receipts } = checked.frame
  const isUnknown =
    hasUnknownParts(checked.frame) ||
    parts.config.noRules !== undefined ||
    parts.config.unknownForks.some((fork) => hasReached(block.header, fork))
  const reason = isUnknown ? 'this release does not support its fork' : noPayloadReason(block)
  if (reason !== undefined) return { reason }

  const { number, timestamp, withdrawalsRoot } = block.header
  const rules = parts.config.rulesAt(number, timestamp)
  const extras = withoutExecution(block, receipts, rules) ?? parts.execute(block, rules)
  if ('reason' in extras) return { reason: `it must be executed on the local store, but ${extras.reason}` }
  return newPayload(block, { ...extras, ...(rules.set.withdrawalsAccount && { withdrawalsRoot }) })
}

/**
 * Derives a block's requests (EIP-7685) without executing it. Usually there are none, or only deposits, which
 * follow from the logs. Returns undefined if the header's requests hash shows that there are others, or if
 * the block has an access list.
 */
function withoutExecution(
  { header }: Block,
  receipts: readonly Receipt[],
  rules: Rules,
): PayloadExtras | undefined {
  if (header.requestsHash === undefined) return {}
  if (header.blockAccessListHash !== undefined) return undefined

  const deposits = depositsIn(
    receipts.flatMap(({ logs }) => logs),
    rules,
  )
  const requests = deposits instanceof Uint8Array ? [concatBytes(Uint8Array.of(0), deposits)] : []
  return equalBytes(requestsHash(requests), header.requestsHash) ? { requests } : undefined
}

/**
 * Creates a chain config parser that memoizes its last result. Each block comes with its node's config,
 * which rarely changes.
 */
export function createConfigParser(): (text: string) => ChainConfig {
  let last: { readonly text: string; readonly config: ChainConfig } | undefined
  return (text) => {
    if (last?.text !== text) last = { text, config: parseChainConfig(JSON.parse(text)) }
    return last.config
  }
}
