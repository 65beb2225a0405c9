/** Computes the state root after a generated block, which is never executed. */
import type { Frame } from '#chain/block/frame.ts'
import { fromHex } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { Compressor } from '#io/compress.ts'
import type { KeyValue } from '#io/storage/key-value.ts'
import { openStore } from '#store/open-store.ts'

/** Finds the root by asking the store, which refuses a block with a wrong root and names the right one. */
export function rootAfter(kv: KeyValue, compress: Compressor): (frame: Frame) => Uint8Array {
  const store = openStore(kv, { compress })
  return (frame) => {
    try {
      store.commit((writer) => writer.apply(frame))
    } catch (error) {
      if (error instanceof Fault && error.code === 'store/state-root')
        return fromHex(String(error.detail['computed']))
      throw error
    }
    throw new Error('the store accepted an invented root')
  }
}
