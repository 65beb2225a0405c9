/**
 * Verifies a complete frame against the commitments in its block header, and against the feed records that
 * carried it. Each of those records declares the frame's block, its parent, the hash of its delta, and its
 * digest, which is the hash of the whole encoded frame.
 */
import type { BlockFrame, Frame } from '#ethereum/chain/block/frame.ts'
import {
  hasUnknownParts,
  opaqueBodyDifference,
  opaqueReceiptsDifference,
} from '#ethereum/chain/block/opaque.ts'
import { blockDifference, receiptsDifference } from '#ethereum/chain/block/verify-block.ts'
import { toHex } from '#base/lib/bytes.ts'
import { messageOf } from '#base/lib/fault.ts'
import type { CompleteFrame } from '#cluster/feed/fork-choice/effects.ts'
import { decodeFrame, frameDigestOf } from './frame.ts'
import type { Compressor } from './section.ts'

/**
 * `digest` compares a frame with what its feed records declare. `strict` also checks its body and receipts
 * against the roots in its header.
 */
export type VerifyMode = 'digest' | 'strict'

/** What the feed records of a frame declare about it. */
type ExpectedFrame = Omit<CompleteFrame, 'producer'>

/** The result of `checkFrame`. */
export type FrameVerdict =
  { readonly kind: 'good'; readonly frame: Frame } | { readonly kind: 'bad'; readonly reason: string }

/**
 * Decodes a frame and verifies that its digest, block, parent and delta hash match its feed records. In
 * `strict` mode it also checks the header's roots.
 *
 * @returns `good` with the decoded frame, or `bad` with the reason. Invalid bytes never throw.
 */
export function checkFrame(
  bytes: Uint8Array,
  expected: ExpectedFrame,
  verify: VerifyMode,
  compress: Compressor,
): FrameVerdict {
  const digest = frameDigestOf(bytes)
  if (digest !== expected.frameDigest)
    return bad(`its bytes have the digest ${digest}, not ${expected.frameDigest}`)

  // Decode without checking the digests of the frame's sections, which the digest of the whole has `covered`.
  let frame: Frame
  try {
    frame = decodeFrame(bytes, compress, 'covered')
  } catch (error) {
    return bad(messageOf(error)) // any error means a bad frame, because the bytes come from another process
  }

  const reason =
    findIdentityMismatch(frame, expected) ?? (verify === 'strict' ? findRootMismatch(frame) : undefined)
  return reason === undefined ? { kind: 'good', frame } : bad(reason)
}

/** Describes how a frame's block, parent or delta differs from its feed records, or returns undefined if none does. */
function findIdentityMismatch(
  { block: { header }, deltaHash }: Frame,
  expected: ExpectedFrame,
): string | undefined {
  if (header.hash !== expected.block.hash || header.number !== expected.block.number)
    return `it contains block ${header.number} ${header.hash}`
  if (header.parentHash !== expected.parent)
    return `its parent is ${header.parentHash}, not ${expected.parent}`
  if (toHex(deltaHash) !== expected.deltaHash) return 'its delta differs from the one in the feed records'
  return undefined
}

/**
 * Checks a frame's body and receipts against the roots in its header. The header's gas and bloom are compared
 * too, unless the master had no trusted rules for the block (`withoutRules`), or the block has a field,
 * transaction or receipt whose layout this release does not know.
 *
 * @returns a description of the first mismatch, or undefined if all match.
 */
export function findRootMismatch(frame: BlockFrame): string | undefined {
  const { block, receipts } = frame
  const difference =
    frame.withoutRules || hasUnknownParts(frame)
      ? (opaqueBodyDifference(block, frame.clientJson) ?? opaqueReceiptsDifference(block, receipts))
      : (blockDifference(block) ?? receiptsDifference(block, receipts))
  return (
    difference && `${difference.field} is ${difference.computed}, but its header has ${difference.expected}`
  )
}

function bad(reason: string): FrameVerdict {
  return { kind: 'bad', reason }
}
