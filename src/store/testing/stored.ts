/** A no-op `Compressor` implementation for tests and the simulation. */
import { Fault } from '#base/lib/fault.ts'
import type { Compressor } from '#base/io/compress.ts'

export const stored: Compressor = {
  codec: 'stored',
  compress: (raw) => raw,
  decompress(codec, bytes, rawLength) {
    if (codec === 'stored' && bytes.length === rawLength) return bytes
    throw new Fault('compress/damaged', `bytes of codec ${codec} do not expand to ${rawLength} bytes`)
  },
}
