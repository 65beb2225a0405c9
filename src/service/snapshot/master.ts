/**
 * Snapshot support for masters: builds and restores the feed checkpoint, and restores the master's store (if
 * it has one) and its execution client's data directory.
 */
import { join } from 'node:path'
import type { clientOptions } from '#options/roles/master.ts'
import type { Runtime } from '#runtime/runtime.ts'
import { Fault } from '#lib/fault.ts'
import { floorOf } from '#io/storage/disk-floor.ts'
import { createZstd } from '#io/node/compress/zstd.ts'
import { createDisk } from '#io/node/disk/disk.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { createRandom } from '#io/node/random/random.ts'
import type { OptionValues } from '#lib/options.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import { openScope } from '#lib/scope.ts'
import { ReadBack } from '#master/feed/read-back.ts'
import type { MasterOptions } from '#master/options.ts'
import {
  type Checkpoint,
  CHECKPOINT_FILE,
  createCheckpoint,
  decodeCheckpoint,
  encodeCheckpoint,
} from '#master/publish/checkpoint.ts'
import { recordsBetween } from '#snapshot/repository/feed-coverage.ts'
import type { ClientBackup } from '#snapshot/repository/repository.ts'
import type { ProgressCallback } from '#snapshot/repository/verify.ts'
import { restoreIfNeeded, restoreStore } from '#snapshot/restore/restore.ts'
import type { Blob } from '#store/chunks/chunk.ts'
import type { Manifest } from '#store/chunks/manifest.ts'
import { restoreClient, runShell } from './client-files.ts'
import { openLocalChunks, openRepository, type LocationSettings } from './locations.ts'
import { createProgressCallback } from './progress.ts'

/**
 * Recent blocks to restore. A master never reads blocks from its store that are older than fork choice
 * remembers.
 */
const MASTER_BLOCKS = 2_048

type Settings = MasterOptions & LocationSettings & OptionValues<typeof clientOptions>

/**
 * Restores the newest client backup into `--client-datadir` if that is empty, and then runs `--client-start`.
 *
 * @throws Fault snapshot/*, options/missing
 */
export async function restoreExecutionClient(options: Settings, { log, scope }: Runtime): Promise<void> {
  const { clientPath, clientName, clientStart, snapshots } = options
  if (clientPath === undefined) return
  if (snapshots.length === 0) throw new Fault('options/missing', '--client-datadir requires --snapshots')
  const repository = await openRepository(options, scope.signal)
  const find = async (): Promise<ClientBackup[]> => {
    const { found, faults } = await repository.list('clients')
    const backups = found.filter(({ name }) => name === clientName)
    if (backups.length > 0) return backups
    throw (
      faults[0] ??
      new Fault(
        'snapshot/none',
        `no client backup named "${clientName}": create one with drover snapshot client`,
      )
    )
  }
  const start = async (): Promise<void> => {
    log.info('restored execution client data directory', { path: clientPath })
    if (clientStart !== undefined) await runShell(clientStart)
  }
  await restoreClient(
    clientPath,
    { find, start },
    {
      repository,
      step: createProgressCallback(scope.signal, { log }),
      floorBytes: floorOf('snapshot', options),
    },
  )
}

/**
 * Restores a master's store and feed checkpoint from a snapshot, if it needs one to join the feed. Call it
 * before the executor opens the store. The checkpoint is written last, so an interrupted restore starts over.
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
  const repository = await openRepository(options, scope.signal)
  const saved = await disk.readAll(CHECKPOINT_FILE).then((bytes) => bytes && decodeCheckpoint(bytes))
  const restore = async (snapshot: Manifest): Promise<void> => {
    const checkpoint = await repository.get(snapshot.checkpoint as Blob)
    if (options.genesisPath !== undefined && snapshot.hasPlainKeys) {
      const path = join(options.dataPath, 'store')
      const kv = openLmdb({ path, mode: 'writer', durable: true, floorBytes: floorOf('snapshot', options) })
      await using storeScope = openScope('restore')
      storeScope.defer(() => kv.close())
      const blocks = snapshot.blocks.filter(
        ({ last }) => Number(last) >= snapshot.block.number - MASTER_BLOCKS,
      )
      const deps = { kv, repository, base: openLocalChunks(options), compress: createZstd() }
      const step = createProgressCallback(scope.signal, { log })
      await restoreStore({ ...snapshot, blocks }, options, { ...deps, step })
    }
    await disk.replace(CHECKPOINT_FILE, checkpoint)
  }
  const cursor = saved && { feed: saved.identity, position: saved.position + 1 }
  await restoreIfNeeded({ cursor, restore, needs: 'checkpoint' }, { feed, repository, log })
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
  // The snapshot contains no frame that a fence invalidated.
  return encodeCheckpoint({ ...checkpoint, state: { ...checkpoint.state, redo: undefined } })
}
