/**
 * State sync source that reads a *dump*: an export of a node's state, which `drover state import` has loaded
 * into a separate staging database and verified against a state root. State sync treats it like any other
 * source, so the replica keeps serving, resumes after a kill, and passes the state on to other replicas.
 */
import { type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { assert } from '#base/lib/assert.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import { type KeyValue, reading } from '#base/io/storage/key-value.ts'
import { putSyncMarker, readSyncMarker } from '#store/base-state/sync-marker.ts'
import { getParts } from '#store/parts.ts'
import type { Store } from '#store/store.ts'
import type { SourceCandidate } from '#replica/state-sync/source.ts'
import { withSyncedState } from '#replica/state-sync/store-reads.ts'
import { readDumpRange } from './stage-dump.ts'

/**
 * The most packs (database rows of consecutive accounts and slots) in one range: 512 × 1,900 bytes ≈ 1 MB.
 */
const PACKS_MAX = 512

/** The database in which `drover state import` leaves a verified dump for the replica. */
export interface VerifiedDump {
  exists(): boolean
  /** Opens it until the signal is aborted. @throws Fault store/* */
  open(signal: AbortSignal): Pick<KeyValue, 'read'>
  remove(): void
}

/**
 * Records that the staged dump is the state of `block`, by making that both the oldest (`since`) and the
 * newest block (`readAt`) at which its entries were read. The caller has compared the state roots.
 */
export function markVerified(staging: KeyValue, block: BlockRef): void {
  staging.write((tx) => {
    const marker = readSyncMarker(tx)
    assert(marker !== undefined, 'a dump must be staged before it is verified')
    putSyncMarker(tx, { ...marker, since: block, readAt: block })
  })
}

/**
 * Returns true if a dump of `block` can still be used: the store has every state change since that block, and
 * the block is canonical or above the head. `block` is undefined for a dump that has not been verified.
 *
 * @throws Fault state-sync/not-ready
 */
function isUsableAt(block: BlockRef | undefined, store: Pick<Store, 'view'>): boolean {
  return withSyncedState(store, ({ hashAt, prunedBelow }, { since }) => {
    // `since` is the oldest block at which the replica's download of the state may read.
    if (block === undefined || block.number < since.number) return false

    // A block without a canonical hash is either above the head, or has been pruned and cannot be checked.
    const canonical = hashAt(block.number)
    return canonical === undefined ? block.number >= prunedBelow : canonical === block.hash
  })
}

/** Creates the source for a verified dump. Opening it removes a dump that the store can never use. */
export function importSource(
  dump: VerifiedDump,
  { store, clock }: { readonly store: Pick<Store, 'view'>; readonly clock: Clock },
): SourceCandidate {
  const name = 'the imported dump'
  return {
    name,
    isLocal: true,
    async open(signal) {
      const staged = dump.open(signal)
      const readAt = reading(staged, readSyncMarker)?.readAt
      const isUsable = isUsableAt(readAt, store)
      if (readAt === undefined || !isUsable) {
        dump.remove()
        throw new Fault(
          'state-import/unknown-block',
          `discarded the dump: its block${readAt ? ` ${describeBlock(readAt)}` : ''} is no longer on this replica's chain. Import a new one`,
        )
      }

      return {
        name,
        origin: { kind: 'dump' },
        async *ranges(from) {
          await clock.sleep(0, signal) // lets this thread serve other members
          yield { ...readDumpRange(staged, { from, packsMax: PACKS_MAX }), readAt }
        },
        slotCount: async () => undefined,
        codes: async (hashes) =>
          reading(staged, (tx) => hashes.flatMap((hash) => getParts(tx, 'code', hash) ?? [])),
      }
    },
  }
}
