/**
 * Encodes the feed progress that the applier stores with every block: where it is in the feed, and the
 * fork-choice state at that point.
 */
import { assert } from '#base/lib/assert.ts'

export interface FeedProgress {
  /** Feed position of the record that decided the store's head, safe and finalized blocks. */
  readonly decidedAt: number
  /** keccak-256 of the last processed record. It detects a feed that was replaced at the same address. */
  readonly lastDigest: Uint8Array
  /** The encoded state of the fork-choice machine. */
  readonly machine: Uint8Array
}

const DECIDED_BYTES = 8
const DIGEST_BYTES = 32
const HEAD_BYTES = DECIDED_BYTES + DIGEST_BYTES

/** Encodes feed progress as `decidedAt 8 ‖ lastDigest 32 ‖ fork-choice state`. */
export function encodeFeedProgress({ decidedAt, lastDigest, machine }: FeedProgress): Uint8Array {
  assert(lastDigest.length === DIGEST_BYTES, 'a digest must have 32 bytes')

  const out = new Uint8Array(HEAD_BYTES + machine.length)
  new DataView(out.buffer).setBigUint64(0, BigInt(decidedAt))
  out.set(lastDigest, DECIDED_BYTES)
  out.set(machine, HEAD_BYTES)
  return out
}

/** Decodes the output of {@link encodeFeedProgress}. The arrays in the result are views of `bytes`. */
export function decodeFeedProgress(bytes: Uint8Array): FeedProgress {
  return {
    decidedAt: Number(new DataView(bytes.buffer, bytes.byteOffset).getBigUint64(0)),
    lastDigest: bytes.subarray(DECIDED_BYTES, HEAD_BYTES),
    machine: bytes.subarray(HEAD_BYTES),
  }
}
