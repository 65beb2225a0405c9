/**
 * Describes a store view, which is a read transaction on one commit, to the *native reader*: the Rust code
 * through which the EVM reads accounts and slots (native-reader.ts). The description has the tables that the
 * reader may read directly, and a *revision* that changes whenever the reader must discard its cached values.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { ReadTx, TableAddress } from '#base/io/storage/key-value.ts'
import type { BaseLayers } from './base-state/base-layers.ts'
import { isEnd } from './base-state/entries.ts'
import { INDEX } from './base-state/pack-index.ts'
import { readRepairMarker } from './base-state/repair-marker.ts'
import type { StateSyncMarker } from './base-state/sync-marker.ts'
import { PACKS } from './base-state/synced-state.ts'
import { readBaseMarker } from './chunks/base-marker.ts'
import type { DiffLayers } from './diff-layers/diff-layers.ts'
import type { Status } from './meta.ts'
import type { ReaderSettings, ReaderView } from './native-reader.ts'

const NO_TABLE: TableAddress = [0, 0, 0]

/** The parts of a store view that its description needs. `ReaderView` explains the fields of the same names. */
interface Parts {
  readonly store: ReaderSettings
  readonly order: number
  readonly diffLayers: () => DiffLayers
  /** Returns the base state. Undefined if the store's own rows hold the full state. */
  readonly baseLayers: (() => BaseLayers) | undefined
  readonly hashAt: (number: number) => BlockHash | undefined
}

/**
 * Describes a store view to the native reader. Returns undefined if native code cannot read the tables, or
 * while the store is catching up, because its tables may then mix the states of several blocks.
 */
export function toReaderView(tx: ReadTx, status: Readonly<Status>, parts: Parts): ReaderView | undefined {
  const { addressOf } = tx
  if (addressOf === undefined || status.catchingUpTo !== undefined) return undefined

  // Offer the store's own accounts and slots, and the list of accounts whose storage has been cleared, if
  // there are any. Add the state that state sync has downloaded (`PACKS`, with their `INDEX`) once it is
  // complete and trusted.
  const base = parts.baseLayers?.()
  const synced = base?.completeCopy?.addressOf
  const tables = [
    addressOf('accounts'),
    addressOf('storage'),
    status.lastClearedAt === 0 ? NO_TABLE : addressOf('cleared'),
    synced?.(INDEX) ?? NO_TABLE,
    synced?.(PACKS) ?? NO_TABLE,
  ]

  return {
    store: parts.store,
    order: parts.order,
    revision: revisionOf(tx, status, base),
    head: status.heads.head,
    layers: parts.diffLayers(),
    hasPartialState: base !== undefined,
    lastClearedAt: status.lastClearedAt,
    tables: Float64Array.from(tables.flat()),
    hashAt: parts.hashAt,
  }
}

/**
 * Returns a text that changes whenever anything but a new block may have changed a value: a reorg, a restart
 * of the store at a newer block, a state that is found to be wrong or is repaired, a new base state, or the loss
 * of trust in the keys that were fetched on demand.
 */
function revisionOf(tx: ReadTx, status: Readonly<Status>, base: BaseLayers | undefined): string {
  // The repair fields change when a wrong state root is found, and as the state is replaced to correct it. `undone`
  // counts the blocks that the store has undone, and the base marker identifies the snapshot that is the base state.
  const { verdict, attempts, copyNumberMin } = readRepairMarker(tx)
  const repair = [verdict, attempts, copyNumberMin, status.repairedAt]
  const bases = [identifyCopy(base?.syncMarker), readBaseMarker(tx)?.id, base?.drops]
  return [status.diffLayers.undone, ...repair, ...bases].join()
}

/**
 * Returns a text that identifies the copy of the state that state sync is downloading or has completed. It
 * leaves out the progress of an unfinished copy, because that only adds keys and changes no value. A copy is
 * complete once `next`, its first missing key, is at the end of the key space.
 */
function identifyCopy(marker: StateSyncMarker | undefined): string {
  if (marker === undefined) return ''

  const copy = `${marker.copyNumber} ${marker.since.hash}`
  return isEnd(marker.next) ? `${copy} ${marker.readAt.hash} ${marker.packs}` : copy
}
