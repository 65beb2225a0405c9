/** Computes the state root after a generated block, which is never executed. */
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { fromHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Compressor } from '#base/io/compress.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { openStore } from '#store/open-store.ts'

/**
 * Creates a function that finds a block's state root by applying the block to a store with a trie. The store
 * rejects the block's placeholder root, and reports the correct one in its error.
 */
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
    throw new Error('the store accepted a placeholder state root')
  }
}
