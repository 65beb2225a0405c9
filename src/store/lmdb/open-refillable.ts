/** Opens a store whose contents can be synced again, and which may therefore be discarded. */
import { faultCode } from '#lib/fault.ts'
import { discardStore } from './data-file.ts'
import { type LmdbKeyValue, type LmdbOptions, openLmdb } from './key-value.ts'

/**
 * Opens an LMDB store, and recreates it empty if it is damaged.
 *
 * @param onDiscard called before such a store is removed
 */
export function openRefillable(options: LmdbOptions, onDiscard: () => void = () => {}): LmdbKeyValue {
  try {
    return openLmdb(options)
  } catch (error) {
    if (faultCode(error) !== 'store/damaged') throw error
    onDiscard()
    discardStore(options.path)
    return openLmdb(options)
  }
}
