/** Reads the blocks of a new sealed segment from a running store, in short transactions. */
import type { TimeSlices } from '#base/io/time-slices.ts'
import { Fault } from '#base/lib/fault.ts'
import { Lookup } from '#ethereum/chain/state-view.ts'
import { HASH_BYTES } from '#store/base-state/entries.ts'
import { type Store, withView } from '#store/store.ts'
import type { StoreView } from '#store/store-view.ts'
import { readBlockHistory } from './block-history.ts'
import { ANCESTOR_HASHES, SegmentBuilder } from './segment-builder.ts'

/**
 * Reads the blocks from `first` to `last`, or fewer if they have too many changes for one segment.
 *
 * @throws Fault history/not-ready if the store has pruned or undone one of them, or lacks a verified state
 */
export async function readSegment(
  store: Pick<Store, 'view'>,
  { first, last }: { readonly first: number; readonly last: number },
  slices: Pick<TimeSlices, 'isOver' | 'pause'>,
): Promise<SegmentBuilder> {
  const builder = new SegmentBuilder()
  let parent = withView(store, (view) => {
    addAncestors(builder, view, first)
    if (view.isInGap(first - 1)) builder.addGapBefore(first - 1)
    return view.hashAt(first - 1)
  })

  for (let number = first; number <= last && !builder.isFull(); number++) {
    withView(store, (view) => {
      const isReadable = view.catchingUpTo === undefined && number > Math.max(view.prunedTo, view.repairedAt)
      if (!isReadable || !view.isVerified() || view.header(number)?.parentHash !== parent)
        throw new Fault('history/not-ready', `the history of block ${number} cannot be read now`)

      const block = readBlockHistory(view, number)
      builder.add(block)
      parent = block.header.hash
    })
    if (slices.isOver()) await slices.pause()
  }
  return builder
}

/** Adds the hashes of the blocks before `first`, as far as the store has them. */
export function addAncestors(builder: SegmentBuilder, view: StoreView, first: number): void {
  const state = view.stateAt(view.heads.head.number)

  for (let number = Math.max(0, first - ANCESTOR_HASHES); number < first; number++) {
    const hash = new Uint8Array(HASH_BYTES)
    if (state.blockHash(number, hash) === Lookup.found) builder.addAncestor(number, hash)
  }
}
