/** Opens a store that can be filled again. One that was being written when the machine crashed begins anew. */
import { faultCode } from '#lib/fault.ts'
import { discardStore } from './clean-mark.ts'
import { type LmdbKeyValue, type LmdbOptions, openLmdb } from './key-value.ts'

/** @param onDiscard called before the rows of such a store are removed */
export function openRefillable(options: LmdbOptions, onDiscard: () => void = () => {}): LmdbKeyValue {
  try {
    return openLmdb(options)
  } catch (thrown) {
    if (faultCode(thrown) !== 'store/unclean') throw thrown
    onDiscard()
    discardStore(options.path)
    return openLmdb(options)
  }
}
