/**
 * Opens a store whose contents can be synced again, and which may therefore be discarded after a machine
 * crash.
 */
import { faultCode } from '#lib/fault.ts'
import { discardStore } from './dirty-marker.ts'
import { type LmdbKeyValue, type LmdbOptions, openLmdb } from './key-value.ts'

/**
 * Opens an LMDB store, and recreates it empty if the machine crashed while it was being written.
 *
 * @param onDiscard called before such a store is removed
 */
export function openRefillable(options: LmdbOptions, onDiscard: () => void = () => {}): LmdbKeyValue {
  try {
    return openLmdb(options)
  } catch (error) {
    if (faultCode(error) !== 'store/unclean') throw error
    onDiscard()
    discardStore(options.path)
    return openLmdb(options)
  }
}
