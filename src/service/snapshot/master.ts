/**
 * Snapshot support for masters: builds and restores the feed checkpoint. A checkpoint is a master's saved
 * view of the feed up to some position. With one, a master can join a feed whose older records have been
 * trimmed.
 */
import type { Runtime } from '#service/runtime/runtime.ts'
import { Fault } from '#base/lib/fault.ts'
import { floorOf } from '#base/io/storage/disk-floor.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { isSnapshotUnreadable } from '#base/io/storage/object-store.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { openScope } from '#base/lib/scope.ts'
import { ReadBack } from '#master/feed/read-back.ts'
import type { MasterOptions } from '#master/options.ts'
import {
  type Checkpoint,
  CHECKPOINT_FILE,
  createCheckpoint,
  commonCheckpoint,
  readCheckpoint,
  encodeCheckpoint,
} from '#master/publish/checkpoint.ts'
import { recordsBetween } from '#cluster/snapshot/repository/feed-coverage.ts'
import type { ProgressCallback } from '#cluster/snapshot/repository/verify.ts'
import { restoreIfNeeded } from '#cluster/snapshot/restore/restore.ts'
import type { Blob } from '#store/chunks/chunk.ts'
import type { Manifest } from '#store/chunks/manifest.ts'
import { openRepository, type LocationSettings } from './locations.ts'

type Settings = MasterOptions & LocationSettings

/**
 * Restores a master's feed checkpoint from a snapshot, if the master needs one to join the feed. If no
 * snapshot can be read and the feed is untrimmed, it only logs a warning, because the master can read that
 * feed from its start.
 *
 * @throws Fault snapshot/*
 */
export async function restoreMaster(
  options: Settings,
  openFeed: () => Promise<RecordLog>,
  { log, scope }: Runtime,
): Promise<void> {
  await using feedScope = openScope('feed')
  const feed = await openFeed()
  feedScope.defer(() => feed.close())
  const disk = createDisk(options.dataPath, floorOf('metadata'))
  const repository = await openRepository({ ...options, failsFast: true }, scope.signal)

  // Find the master's newest saved checkpoint. A feed can lose its newest records, so if the checkpoint is of
  // this feed, go back to the newest saved one whose last record the feed still has.
  const newest = await readCheckpoint(disk)
  const isOfThisFeed = newest?.identity === (await feed.identity())
  const saved = newest && isOfThisFeed ? await commonCheckpoint(newest, { folder: disk, feed }) : newest

  const restore = async ({ checkpoint }: Manifest): Promise<void> =>
    disk.replace(CHECKPOINT_FILE, await repository.get(checkpoint as Blob))
  const cursor = saved && { feed: saved.identity, position: saved.position + 1 }
  try {
    await restoreIfNeeded({ cursor, restore, needs: 'checkpoint' }, { feed, repository, log })
  } catch (error) {
    if (!isSnapshotUnreadable(error) || (await feed.bounds()).first > 0) throw error
    log.warn('starting without a snapshot', { reason: error.message })
  }
}

/**
 * Replays the feed as a master does, from an earlier checkpoint or from the first record, up to but excluding
 * `end`.
 *
 * @returns the encoded checkpoint at that position
 * @throws Fault feed/too-old
 */
export async function replayAsMaster(
  { from, end }: { readonly from: Checkpoint | undefined; readonly end: number },
  { feed, step }: { readonly feed: RecordLog; readonly step: ProgressCallback },
): Promise<Uint8Array> {
  const readBack = new ReadBack('', createRandom(), { onAlarm() {}, onLease() {} })
  if (from !== undefined) readBack.restore(from.state)

  const first = from === undefined ? 0 : from.position + 1
  for await (const record of recordsBetween(feed, first, end)) {
    await step('reading the feed', (record.position - first) / (end - first))
    readBack.apply(record)
  }

  const checkpoint = createCheckpoint(await feed.identity(), readBack) ?? from
  if (checkpoint === undefined) throw new Fault('feed/foreign', 'the feed is empty: check --feed')
  return encodeCheckpoint(checkpoint)
}
