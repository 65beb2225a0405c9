/** Verifies a frame before a replica applies it. The applier and catch-up batches share this check. */
import type { Compressor } from '#base/io/compress.ts'
import type { CompleteFrame } from '#cluster/feed/fork-choice/effects.ts'
import { checkFrame, type FrameVerdict, type VerifyMode } from '#cluster/feed/codec/frame-check.ts'

export interface FrameRequirements {
  readonly verify: VerifyMode
  /** The store started without state, so each frame must carry the values that its block overwrites. */
  readonly hasPartialState: boolean
}

export function verifyFrameForStore(
  bytes: Uint8Array,
  named: CompleteFrame,
  { verify, hasPartialState }: FrameRequirements,
  compress: Compressor,
): FrameVerdict {
  const verdict = checkFrame(bytes, named, verify, compress)
  if (verdict.kind === 'bad' || !hasPartialState) return verdict
  return verdict.frame.before === undefined
    ? { kind: 'bad', reason: 'frame lacks the values from before the block' }
    : verdict
}
