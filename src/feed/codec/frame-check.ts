/** Verifies a complete frame against its feed records and against the commitments in its block header. */
import type { Frame } from '#chain/block/frame.ts'
import { blockDifference, receiptsDifference } from '#chain/block/verify-block.ts'
import { toHex } from '#lib/bytes.ts'
import { messageOf } from '#lib/fault.ts'
import type { WholeFrame } from '#feed/fork-choice/effects.ts'
import { decodeFrame, frameDigestOf } from './frame.ts'
import type { Compressor } from './section.ts'

/** `digest` checks hashes, links and digests. `strict` also checks all roots of the header. */
export type Verify = 'digest' | 'strict'

/** The frame's identity from its feed records. */
type NamedFrame = Omit<WholeFrame, 'producer'>

export type FrameVerdict =
  | { readonly kind: 'good'; readonly frame: Frame }
  | { readonly kind: 'bad'; readonly why: string }

/**
 * Decodes a frame and verifies that its digest, block, parent and delta hash match its feed records. In
 * `strict` mode it also checks the header's roots.
 *
 * @returns `good` with the decoded frame, or `bad` with the reason. Invalid bytes never throw.
 */
export function checkFrame(
  bytes: Uint8Array,
  named: NamedFrame,
  verify: Verify,
  compress: Compressor,
): FrameVerdict {
  const digest = frameDigestOf(bytes)
  if (digest !== named.frameDigest)
    return bad(`its bytes have the digest ${digest}, not ${named.frameDigest}`)
  let frame: Frame
  try {
    frame = decodeFrame(bytes, compress, 'covered')
  } catch (thrown) {
    return bad(messageOf(thrown)) // any error means a bad frame, because the bytes come from another process
  }
  const why = notAsNamed(frame, named) ?? (verify === 'strict' ? notAsCommitted(frame) : undefined)
  return why === undefined ? { kind: 'good', frame } : bad(why)
}

function notAsNamed({ block: { header }, deltaHash }: Frame, named: NamedFrame): string | undefined {
  if (header.hash !== named.block.hash || header.number !== named.block.number)
    return `it contains block ${header.number} ${header.hash}`
  if (header.parentHash !== named.parent) return `its parent is ${header.parentHash}, not ${named.parent}`
  return toHex(deltaHash) === named.deltaHash
    ? undefined
    : 'its delta differs from the one in the feed records'
}

/**
 * Checks a frame's body and receipts against the roots in its header.
 *
 * @returns a description of the first mismatch, or undefined if all match.
 */
export function notAsCommitted({ block, receipts }: Frame): string | undefined {
  const difference = blockDifference(block) ?? receiptsDifference(block, receipts)
  return (
    difference && `${difference.field} is ${difference.computed}, but its header has ${difference.expected}`
  )
}

function bad(why: string): FrameVerdict {
  return { kind: 'bad', why }
}
