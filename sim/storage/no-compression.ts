/** Pass-through `Compressor` for the simulation: frames are stored uncompressed. */
import { Fault } from '#base/lib/fault.ts'
import type { Compressor } from '#base/io/compress.ts'

export const noCompression: Compressor = {
  codec: 'stored',
  compress: (raw) => raw,
  decompress(codec, bytes, rawLength) {
    if (codec !== 'stored' || bytes.length !== rawLength)
      throw new Fault(
        'compress/damaged',
        `uncompressed data has ${bytes.length} bytes, expected ${rawLength}`,
        { codec },
      )
    return bytes
  },
}
