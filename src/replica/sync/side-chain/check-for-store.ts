/** Verifies a frame before a replica applies it. The applier and catch-up batches share this check. */
import type { Compress } from '#io/compress.ts'
import type { WholeFrame } from '#feed/fork-choice/effects.ts'
import { checkFrame, type FrameVerdict, type Verify } from '#feed/codec/frame-check.ts'

export interface StoreNeeds {
  readonly verify: Verify
  /** The store started without state, so each frame must carry the values that its block overwrites. */
  readonly hasHoles: boolean
}

export function checkForStore(
  bytes: Uint8Array,
  named: WholeFrame,
  { verify, hasHoles }: StoreNeeds,
  compress: Compress,
): FrameVerdict {
  const verdict = checkFrame(bytes, named, verify, compress)
  if (verdict.kind === 'bad' || !hasHoles) return verdict
  const { before, delta } = verdict.frame
  if (before === undefined) return { kind: 'bad', why: 'frame lacks the values from before the block' }
  if (delta.cleared.length > 0)
    return { kind: 'bad', why: 'frame clears storage that this store does not have' }
  return verdict
}
