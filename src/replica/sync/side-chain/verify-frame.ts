/** Verifies a frame before a replica applies it, whether on its own or in a batch while catching up. */
import type { Compressor } from '#base/io/compress.ts'
import type { CompleteFrame } from '#cluster/feed/fork-choice/effects.ts'
import { checkFrame, type FrameVerdict, type VerifyMode } from '#cluster/feed/codec/frame-check.ts'

export interface FrameRequirements {
  readonly verify: VerifyMode
  /**
   * True if the store started without state. Each frame must then carry the values that its block overwrites.
   */
  readonly hasPartialState: boolean
}

/** Decodes a frame, and checks it against its metadata on the feed (`named`) and the store's requirements. */
export function verifyFrameForStore(
  bytes: Uint8Array,
  named: CompleteFrame,
  { verify, hasPartialState }: FrameRequirements,
  compress: Compressor,
): FrameVerdict {
  const checked = checkFrame(bytes, named, verify, compress)
  if (checked.kind === 'bad') return checked

  if (hasPartialState && checked.frame.before === undefined)
    return { kind: 'bad', reason: 'frame lacks the values from before the block' }
  return checked
}
