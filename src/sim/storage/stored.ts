/** The Compress port without compression: frames are stored as they are. */
import { Fault } from '#lib/fault.ts'
import type { Compress } from '#io/compress.ts'

export const stored: Compress = {
  codec: 'stored',
  compress: (raw) => raw,
  expand(codec, bytes, rawLength) {
    if (codec !== 'stored' || bytes.length !== rawLength)
      throw new Fault('compress/damaged', `${bytes.length} stored bytes are not ${rawLength}`, { codec })
    return bytes
  },
}
