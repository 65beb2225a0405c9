/** The one check of a frame at a replica, whether it applies blocks one by one or many at once. */
import type { Compress } from '#io/compress.ts'
import type { WholeFrame } from '#feed/fork-choice/effects.ts'
import { checkFrame, type FrameVerdict, type Verify } from '#feed/codec/frame-check.ts'

export interface StoreNeeds {
  readonly verify: Verify
  /** The store began without a state, so it learns from each frame what the block replaces. */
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
  if (before === undefined) return { kind: 'bad', why: 'it does not have the values before the block' }
  if (delta.cleared.length > 0) return { kind: 'bad', why: 'it wipes storage that this store does not have' }
  return verdict
}
