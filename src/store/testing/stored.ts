/** A no-op `Compress` implementation for tests and the simulation. */
import { Fault } from '#lib/fault.ts'
import type { Compress } from '#io/compress.ts'

export const stored: Compress = {
  codec: 'stored',
  compress: (raw) => raw,
  expand(codec, bytes, rawLength) {
    if (codec === 'stored' && bytes.length === rawLength) return bytes
    throw new Fault('compress/damaged', `bytes of codec ${codec} do not expand to ${rawLength} bytes`)
  },
}
