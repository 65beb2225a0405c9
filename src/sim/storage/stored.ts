/** Pass-through `Compressor` for the simulation: frames are stored uncompressed. */
import { Fault } from '#lib/fault.ts'
import type { Compress } from '#io/compress.ts'

export const stored: Compress = {
  codec: 'stored',
  compress: (raw) => raw,
  expand(codec, bytes, rawLength) {
    if (codec !== 'stored' || bytes.length !== rawLength)
      throw new Fault(
        'compress/damaged',
        `uncompressed data has ${bytes.length} bytes, expected ${rawLength}`,
        { codec },
      )
    return bytes
  },
}
