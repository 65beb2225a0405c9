/**
 * Opens the LMDB stores of a data directory, and handles damage at the read that finds it. Each of these
 * stores can be refilled, from the feed, a snapshot, other replicas or a node.
 *
 * Any process that finds damage *marks* the store, by writing a marker file into its directory
 * (store/lmdb/set-aside.ts). The next writer that opens a marked store moves its data file aside, and starts
 * with an empty one.
 *
 * A replica also stops using all its stores at that read (`damage-alarm.ts`).
 */
import { statSync } from 'node:fs'
import { type Fault, faultCode } from '#base/lib/fault.ts'
import { dataFile } from '#store/lmdb/data-file.ts'
import { type LmdbKeyValue, type LmdbOptions, openLmdb } from '#store/lmdb/key-value.ts'
import { markDamaged, setAsideIfDamaged } from '#store/lmdb/set-aside.ts'
import { reportDamage, requireNoDamage } from './damage-alarm.ts'

/**
 * Opens a store like `openLmdb`, and marks it if it turns out to be damaged.
 *
 * @param isDeferred while it returns true, the caller handles the fault and the replica goes on
 */
export function openWatched(options: LmdbOptions, isDeferred = (): boolean => false): LmdbKeyValue {
  const inodeNow = (): number | undefined => statSync(dataFile(options.path), { throwIfNoEntry: false })?.ino
  let inode: number | undefined

  const onDamage = ({ message }: Fault): void => {
    // Mark the store only if the damaged file is still in place. This process may be reading an old file that
    // a repair has already replaced.
    if (inode === undefined || inode === inodeNow()) markDamaged(options.path, message)
    if (!isDeferred()) reportDamage(message)
  }

  const kv = openLmdb({ ...options, onDamage })
  inode = inodeNow()
  if (options.mode === 'reader') return kv

  // Commit nothing once any store is damaged, because the change may rest on a read of it whose error was caught.
  const write: LmdbKeyValue['write'] = (change, space) =>
    kv.write((tx) => {
      const result = change(tx)
      requireNoDamage()
      return result
    }, space)
  return { ...kv, write }
}

/** Opens a store like `openWatched`. A writer gets an empty store in place of one that is marked or cannot be opened. */
export function openRefillable(options: LmdbOptions): LmdbKeyValue {
  if (options.mode === 'reader') return openWatched(options)

  // Damage that is found while opening does not stop the replica. It marks the store, so that a second attempt
  // sets the file aside.
  let isOpening = true
  const open = (): LmdbKeyValue => {
    setAsideIfDamaged(options.path)
    return openWatched(options, () => isOpening)
  }

  try {
    return open()
  } catch (error) {
    if (faultCode(error) !== 'store/damaged') throw error
    return open()
  } finally {
    isOpening = false
  }
}
