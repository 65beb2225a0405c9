/** Restores a whole snapshot into a store that no replica is using. */
import { join } from 'node:path'
import { locationKind } from '#service/options/roles/snapshot.ts'
import { lockLocalChunks, openLocalChunks } from './locations.ts'
import { printLine } from './progress.ts'
import { Fault } from '#base/lib/fault.ts'
import { floorOf, floorOptions } from '#base/io/storage/disk-floor.ts'
import { openRefillable } from '#service/repair/open-refillable.ts'
import { recordRestoredRetention } from '#service/retention/retention.ts'
import { createSpaceClaim } from '#base/io/node/disk/free-space.ts'
import { fetchChunks } from '#cluster/snapshot/restore/fetch.ts'
import { copySegment } from '#cluster/snapshot/repository/history.ts'
import { Catalog } from '#replica/history/catalog.ts'
import { chainBelow } from '#store/sealed/segment.ts'
import { openSealedChunks } from './sealed-history.ts'
import { restoreHistory } from '#cluster/snapshot/restore/history.ts'
import { storeBlocks } from '#cluster/snapshot/restore/rebase.ts'
import { type RestoreDeps, restoreStore } from '#cluster/snapshot/restore/restore.ts'
import type { Manifest } from '#store/chunks/manifest.ts'
import { openStore } from '#store/open-store.ts'
import { withView, type Store, type StoreWriter } from '#store/store.ts'
import { commonOptions, type SnapshotTask } from './task.ts'
import type { OptionValues } from '#base/lib/options.ts'

/** Restores a snapshot, with its block history and its state history, into the data directory of a stopped replica. */
export async function restoreReplica(
  snapshot: Manifest,
  values: OptionValues<typeof commonOptions & typeof floorOptions> & {
    readonly dataPath: string
    readonly basePath: string | undefined
    readonly trie: boolean
  },
  task: SnapshotTask,
): Promise<void> {
  const path = join(values.dataPath, 'store')
  const floorBytes = floorOf('snapshot', values)
  const kv = openRefillable({ path, mode: 'writer', durable: false, floorBytes })
  task.scope.defer(() => kv.close())

  // Only a snapshot of a cluster that started at genesis has plain (unhashed) keys. Any other becomes the
  // store's base state, so its chunks are kept in the data directory.
  if (!snapshot.hasPlainKeys) lockLocalChunks(values, task.scope)
  const base = openLocalChunks(values)
  const space = createSpaceClaim(path, floorBytes)
  const store = await restoreFully(snapshot, values, { ...task, kv, base, space })

  if (snapshot.history && locationKind(task.repository.first.address) === 'peer')
    printLine('a peer serves blocks from before the feed only to a running replica with --block-history')
  else await restoreHistory(snapshot, { ...task, store, signal: task.scope.signal })

  // A peer has the segments in its own history, from which the replica copies them once it runs.
  const catalog = new Catalog(openSealedChunks(values, { writer: 'snapshot' }), task.clock)
  const segments = locationKind(task.repository.first.address) === 'peer' ? [] : (snapshot.stateHistory ?? [])
  for (const [i, segment] of segments.toReversed().entries()) {
    await task.step('restoring state history', i / segments.length)
    await copySegment(segment, { from: task.repository, to: catalog.repository })
    await catalog.put(segment, 'served')
  }
  const chain = chainBelow(segments, snapshot.block.number).filter(
    ({ last }) => last.number <= snapshot.block.number,
  )
  if (chain.length > 0) store.commit((writer) => writer.setSealed({ chain, from: 0 }))

  await recordRestoredRetention(values.dataPath, store, task.log)
}

/**
 * Restores a snapshot into a store with all of its chunks and the blocks of its feed, resuming an interrupted restore.
 *
 * @throws Fault snapshot/*, store/*
 */
export async function restoreFully(
  snapshot: Manifest,
  options: { readonly trie: boolean },
  task: SnapshotTask & Pick<RestoreDeps, 'kv' | 'base' | 'space'>,
): Promise<Store> {
  const store = openStore(task.kv, { compress: task.compress })
  const feed = store.identity()?.feed

  // Accept only an empty store, or one that an interrupted restore of this snapshot has left.
  const holdsOtherData =
    feed !== undefined &&
    (feed !== snapshot.feed || withView(store, ({ position }) => position) !== snapshot.position)
  if (holdsOtherData)
    throw new Fault(
      'snapshot/not-empty',
      'the data directory already contains a different store: delete it, or choose another --datadir',
    )

  if (!snapshot.hasPlainKeys) await fetchChunks(snapshot, task)
  if (feed === undefined) await restoreStore(snapshot, options, task)

  const commit = (change: (writer: StoreWriter) => void): boolean => store.commit(change) > 0
  for (const [i, chunk] of snapshot.blocks.toReversed().entries()) {
    await task.step('restoring blocks', i / snapshot.blocks.length)
    await storeBlocks({ blocks: [chunk] }, { ...task, store, commit }, task.scope.signal)
  }

  return store
}
