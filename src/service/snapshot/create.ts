/**
 * Takes a snapshot of a replica's store, and writes it to the *repository*, the directory or bucket in
 * `--snapshots`. This runs as a separate process, so that it uses none of the replica's threads or memory.
 *
 * With `--feed`, the snapshot also includes a *checkpoint*: a master's view of the feed at the snapshot's
 * position, from which a master can start without the older records.
 */
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { SHORTEST_WINDOW } from '#replica/sync/follow/state-history.ts'
import { datadirOption } from '#service/options/datadir.ts'
import { lowerOwnPriority } from '#base/io/node/thread/priority.ts'
import { mapOptions } from '#base/io/node/memory/address-space.ts'
import { floorOf, floorOptions } from '#base/io/storage/disk-floor.ts'
import { reservePort } from '#base/io/node/net/reserve-port.ts'
import { toEnvironment, startRole, waitUntilSynced } from './children.ts'
import { holdReplica } from './hold.ts'
import { replayAsMaster } from './master.ts'
import { openChunkReader, openLocalChunks, usesSnapshots } from './locations.ts'
import { printLine, formatSize, formatDuration } from './progress.ts'
import { openSyncedStateReader } from '#service/replica/synced-state.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import { recordAccusation } from '#service/repair/accusation.ts'
import { openWatched } from '#service/repair/open-refillable.ts'
import { openScratch } from '#store/lmdb/scratch.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { type Checkpoint, decodeCheckpoint } from '#master/publish/checkpoint.ts'
import { countBlocks } from '#cluster/snapshot/repository/history.ts'
import { lockForWriting } from '#cluster/snapshot/repository/lock.ts'
import { collectFault } from '#cluster/snapshot/repository/repository.ts'
import { openWithReadRetries } from '#cluster/snapshot/repository/retry.ts'
import { notReady } from '#cluster/snapshot/create/pinned-block.ts'
import { type TakeDeps, takeSnapshot } from '#cluster/snapshot/create/take.ts'
import { allBlobsOf, bytesOf, type Manifest, segmentsOf } from '#store/chunks/manifest.ts'
import { openStore } from '#store/open-store.ts'
import { withView, type Store } from '#store/store.ts'
import { keepOption, scheduleOptions } from '#service/options/roles/snapshot.ts'
import { readRetention } from '#service/retention/retention.ts'
import { bottomOf, chainBelow } from '#store/sealed/segment.ts'
import { openSealedChunks } from './sealed-history.ts'
import {
  pruneAndReport,
  commonOptions,
  openFeed,
  shortId,
  feedAndScheduleOptions,
  type SnapshotTask,
} from './task.ts'
import { type Origins, rememberedTrim } from './remembered.ts'
import { type Environment, isGiven } from '#service/options/parse.ts'
import { lastCommon } from '#cluster/feed/codec/truncation.ts'

/**
 * The pause before this command places its hold on the replica, a file that stops the replica from rebasing
 * while the snapshot is taken. If one run follows another at once, the pause lets the replica rebase onto the
 * previous snapshot.
 */
const REBASE_PAUSE_MS = 2_000

export const createOptions = {
  dataPath: datadirOption('Data directory of a replica with the full state'),
  ...feedAndScheduleOptions,
  keep: { ...keepOption, help: 'Prune afterwards, keeping this many snapshots (default: do not prune)' },
  trim: scheduleOptions.trim,
  loadPercent: scheduleOptions.loadPercent,
  waitMs: {
    flag: 'wait',
    type: 'duration',
    default: '1h',
    help: "How long to wait for the snapshot's block to be finalized",
  },
  checkpointPath: {
    flag: 'checkpoint',
    type: 'text',
    value: 'file',
    help: "A master's feed-checkpoint file. Needed for the first snapshot of a feed that was already trimmed",
  },
  trie: scheduleOptions.trie,
  dropsBlocks: {
    flag: 'drop-old-blocks',
    type: 'switch',
    help: 'Proceed even if old blocks of the previous snapshot cannot be included',
  },
  sync: {
    flag: 'run-replica',
    type: 'switch',
    help: 'Run a replica on --datadir for the duration of each snapshot. Its options follow --',
  },
  ...commonOptions,
  ...floorOptions,
  ...mapOptions,
} as const satisfies OptionTable

type Values = OptionValues<typeof createOptions>

/** Performs one run of `drover snapshot create`. */
export async function createAndPrune(
  values: Values & Origins<'keep' | 'trim'> & { readonly replicaArgs: readonly string[] },
  task: SnapshotTask,
): Promise<void> {
  if (values.sync) await syncReplica(values, values.replicaArgs, task)
  else lowerOwnPriority()

  const faults: Fault[] = []
  await collectFault(faults, create(values, task))

  // Prune even after a failed run, because the chunks that it wrote may have filled the disk.
  const wasStopped = faults[0]?.code === 'snapshot/stopped' || task.scope.signal.aborted
  if (values.keep !== undefined && !wasStopped)
    await pruneAndReport({ keep: values.keep, origins: values.origins }, task).catch((error: unknown) => {
      // If another job has locked the repository, only print that. Also only print an error that would hide
      // the failure of the run.
      if (faultCode(error) !== 'snapshot/busy' && faults.length === 0) throw error
      printLine(`skipped pruning: ${messageOf(error)}`)
    })

  if (faults[0] !== undefined) throw faults[0]
}

/** Returns when the newest snapshot was taken, in Unix milliseconds, or undefined if there is none. */
export async function lastAtMs(repository: SnapshotTask['repository']): Promise<number | undefined> {
  const { found } = await repository.list()
  return found.length === 0 ? undefined : Math.max(...found.map(({ takenAtMs }) => takenAtMs))
}

/** Takes one snapshot of the store in `--datadir`, and prints a summary. */
async function create(values: Values & Origins<'trim'>, task: SnapshotTask): Promise<void> {
  const { repository, scope, clock } = task
  const startedMs = clock.nowMs()

  // Open the replica's store read-only.
  const path = join(values.dataPath, 'store')
  if (!existsSync(path))
    throw notReady(
      `no store in ${values.dataPath}: wait until its replica has started, or set --datadir to a replica's data directory (drover dev uses r1, r2, … inside its own)`,
    )
  const kv = openWatched({ path, mode: 'reader', durable: false, access: 'random' })
  scope.defer(() => kv.close())
  const copy = openSyncedStateReader(values, scope)
  const chunks = openChunkReader(values, scope)
  const store = openStore(kv, { compress: task.compress, copy })
  const identity = store.identity()
  if (identity === undefined) throw notReady('the store is still empty')

  // Open the feed if one is given, and check that the replica follows it.
  const { feed: address } = values
  const feed =
    address === undefined
      ? undefined
      : await openWithReadRetries(() => openFeed({ ...values, feed: address }, identity, scope), task.retry)
  if (feed !== undefined && (await feed.identity()) !== identity.feed)
    throw new Fault('feed/foreign', 'the replica follows a different feed than --feed')

  await using lock = await lockForWriting(repository, task)
  if (isGiven(values.origins.trim))
    await task.retry(() => rememberedTrim(values, { storage: repository.first, log: task.log }))

  if (usesSnapshots(values)) await clock.sleep(REBASE_PAUSE_MS)
  const existedBefore = await repository.inventory()
  const snapshot = await takeSnapshot(values, {
    ...task,
    lock,
    kv,
    copy,
    store,
    base: openLocalChunks(values).withFallback(repository),
    chunks,
    scratch: openScratch(join(values.dataPath, 'snapshot-scratch'), scope, floorOf('scratch', values)),
    accuse: (reason) => recordAccusation(values.dataPath, reason),
    sealed: {
      store: openStore(kv, { compress: task.compress, copy, chunks }),
      repository: openSealedChunks(values),
      window: readRetention({ dataPath: values.dataPath, serve: 'all' }, task.log)?.stateHistory ?? {
        kind: 'all',
      },
    },
    holdHistory: holdReplica(values.dataPath, scope),
    feed,
    checkpointAt: feed && (await prepareCheckpoint(values, store, { ...task, feed })),
  })

  const elapsedMs = clock.nowMs() - startedMs
  printCreated(snapshot, { existedBefore, elapsedMs })
  if (feed === undefined)
    printLine('without --feed, this snapshot can only start replicas, and does not count for retention')
}

interface RunSummary {
  /** Reports whether the repository had an object before the run. */
  readonly existedBefore: Awaited<ReturnType<SnapshotTask['repository']['inventory']>>
  readonly elapsedMs: number
}

/** Prints the size of a new snapshot, and how much of it is new. */
function printCreated(snapshot: Manifest, { existedBefore, elapsedMs }: RunSummary): void {
  const { history = [], stateHistory } = snapshot
  const segments = segmentsOf(snapshot)
  const blobs = allBlobsOf(snapshot)
  const added = [
    ...blobs.filter((one) => !existedBefore(one)),
    ...segments.filter(({ index }) => !existedBefore(index)),
  ]
  const sizes = `${formatSize(bytesOf([...blobs, ...segments]))}, of which ${formatSize(bytesOf(added))} are new`

  printLine(
    `created and verified snapshot ${shortId(snapshot)} of block ${snapshot.block.number}: ${sizes} (${formatDuration(elapsedMs)})`,
  )
  if (history.length > 0) printLine(`it includes ${countBlocks(history)} blocks from before the feed`)
  if (stateHistory)
    printLine(
      `it includes the state history from block ${bottomOf(chainBelow(stateHistory, snapshot.block.number))}`,
    )
}

/**
 * Chooses an earlier checkpoint, and returns a function that replays the feed from there to build the new
 * snapshot's checkpoint. The choice is made before the state is read, for two reasons. A missing checkpoint
 * then does not waste hours of work, and a running master's checkpoint file cannot move past the snapshot in
 * the meantime.
 *
 * @throws Fault snapshot/not-ready
 */
async function prepareCheckpoint(
  values: Values,
  store: Store,
  { repository, step, feed }: SnapshotTask & { readonly feed: RecordLog },
): Promise<TakeDeps['checkpointAt']> {
  const { identity, position } = withView(store, (view) => ({
    identity: view.identity(),
    position: view.position,
  }))
  const { first } = await feed.bounds()
  const { checkpointPath: path } = values
  const { found } = await repository.list()

  const startFrom = (from: Checkpoint | undefined): TakeDeps['checkpointAt'] => {
    return ({ joined }) => replayAsMaster({ from, end: joined.position }, { feed, step })
  }

  // Try the checkpoints of earlier snapshots, newest first, and then the file in `--checkpoint`. Use the first one
  // that is readable, and whose records the feed still has.
  const readCheckpointOf = async ({ checkpoint }: Manifest) =>
    checkpoint && collectFault([], repository.get(checkpoint))
  const readCheckpointFile = async () =>
    path === undefined ? undefined : readFile(path).catch(() => undefined)
  const earlier = found.filter((one) => one.feed === identity.feed && one.position <= position)
  const sources = [...earlier.map((snapshot) => () => readCheckpointOf(snapshot)), readCheckpointFile]
  for (const read of sources) {
    const from = await read().then((bytes) => bytes && decodeCheckpoint(bytes))
    if (from?.identity === identity.feed && (await lastCommon(feed, [from]))) return startFrom(from)
  }

  // Without a checkpoint, only an untrimmed feed can be replayed.
  if (first === 0) return startFrom(undefined)
  const reason = path === undefined ? '' : `, and ${path} is unreadable, too old or from another feed`
  throw notReady(
    `the feed has been trimmed${reason}: set --checkpoint to the feed-checkpoint file of a running master`,
  )
}

/**
 * Starts a temporary replica and waits until it is synced. It stops at the end of the run, and no gateway
 * routes to it.
 */
async function syncReplica(values: Values, extraArgs: readonly string[], task: SnapshotTask): Promise<void> {
  const port = await reservePort(task.scope)
  const link = await reservePort(task.scope)

  const baseArgs = [
    '--id',
    'snapshotter',
    '--datadir',
    values.dataPath,
    '--host',
    '127.0.0.1',
    '--port',
    `${port}`,
    '--listen',
    `127.0.0.1:${link}`,
  ]
  const variables = {
    ...historyVariables(values.dataPath, process.env),
    ...toEnvironment({ ...commonOptions, ...floorOptions, feed: feedAndScheduleOptions.feed }, values),
  }

  const child = startRole('snapshotter', ['replica', ...baseArgs, '--rpc-threads', '1', ...extraArgs], {
    variables,
    log: task.log,
    scope: task.scope,
  })
  await child.ready
  await waitUntilSynced(`http://127.0.0.1:${port}`, (what, share) => task.step(what, share).then(child.check))
}

/**
 * Returns the variable that gives a temporary replica's new store the least state history, because it serves no
 * callers. Unlike a flag, it lets the operator's flag override it. An existing store keeps what it was told to keep.
 */
export function historyVariables(dataPath: string, environment: Environment): Record<string, string> {
  const isNew = !existsSync(join(dataPath, 'store'))
  const history = environment['DROVER_STATE_HISTORY'] ?? (isNew ? String(SHORTEST_WINDOW.blocks) : undefined)
  return history === undefined ? {} : { DROVER_STATE_HISTORY: history }
}
