/**
 * Trims the feed safely, on Kafka or on a feed host. It deletes only records that precede the newest snapshot
 * which has had the *full check*. That check reads all of the snapshot's state, recomputes the state root and
 * compares it with the block's.
 *
 * Before trimming, it *test-restores* that snapshot on this machine: it restores it into a scratch directory,
 * and applies the next records of the feed. Any failure leaves the feed untouched.
 */
import { join } from 'node:path'
import { datadirOption } from '#service/options/datadir.ts'
import { requireTrimSecret } from '#service/runtime/feed.ts'
import { trimSecretOptions } from '#service/runtime/credentials/secret.ts'
import { rememberRepository, requireSameRepository } from './known-repository.ts'
import { replayAsMaster } from './master.ts'
import { openLocalChunks } from './locations.ts'
import { printLine, formatDuration } from './progress.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { mapOptions } from '#base/io/node/memory/address-space.ts'
import { floorOf, floorOptions, isDiskShortage } from '#base/io/storage/disk-floor.ts'
import { Fault } from '#base/lib/fault.ts'
import { openScratch } from '#store/lmdb/scratch.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { openScope } from '#base/lib/scope.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { Applier } from '#replica/sync/follow/applier.ts'
import { prepareStore } from '#replica/sync/follow/starting-point.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { decodeCheckpoint } from '#master/publish/checkpoint.ts'
import {
  joinCheckFromRecords,
  positionAt,
  recordsBetween,
} from '#cluster/snapshot/repository/feed-coverage.ts'
import { lockForWriting } from '#cluster/snapshot/repository/lock.ts'
import { openWithReadRetries } from '#cluster/snapshot/repository/retry.ts'
import { verifySnapshot } from '#cluster/snapshot/repository/verify.ts'
import type { Blob } from '#store/chunks/chunk.ts'
import { blobsOf, isChecked, type Manifest } from '#store/chunks/manifest.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import type { Store } from '#store/store.ts'
import { keepOption, scheduleOptions } from '#service/options/roles/snapshot.ts'
import { type Origins, remembered, rememberedTrim } from './remembered.ts'
import { restoreFully } from './restore.ts'
import { lastTestRestore, type TestRestore, TEST_RESTORE_KEY } from './test-restore.ts'
import {
  chooseSnapshot,
  commonOptions,
  openFeed,
  shortId,
  feedAndScheduleOptions,
  type SnapshotTask,
} from './task.ts'

/**
 * The number of feed records that a test restore applies: a few hundred blocks, with the masters' heartbeat
 * records between them.
 */
const TEST_RECORDS = 5_000

export const retainOptions = {
  ...feedAndScheduleOptions,
  feed: { ...feedAndScheduleOptions.feed, required: true },
  dataPath: datadirOption('Scratch directory for the test restore, with space for one replica'),
  trim: scheduleOptions.trim,
  retainAgeMs: scheduleOptions.retainAgeMs,
  keep: {
    ...keepOption,
    default: '2',
    help: 'Keep the records that this many of the newest snapshots need. The repository remembers it',
  },
  ...trimSecretOptions,
  ...commonOptions,
  ...floorOptions,
  ...mapOptions,
} as const satisfies OptionTable

type Values = OptionValues<typeof retainOptions>

/** Returns when a snapshot was last test-restored, in Unix milliseconds, or undefined if none was. */
export async function lastAtMs(repository: SnapshotTask['repository']): Promise<number | undefined> {
  return (await lastTestRestore(repository))?.atMs
}

/** Performs one run of `drover snapshot retain`. */
export async function retain(
  values: Values & Origins<'keep' | 'retainAgeMs' | 'trim'>,
  task: SnapshotTask,
): Promise<void> {
  const { repository, scope, retry } = task
  const trimSecret = requireTrimSecret(values)
  await requireSameRepository(repository.first, values.dataPath, task.log)
  const { chainId } = await chooseSnapshot(repository)
  await using lock = await lockForWriting(repository, task)
  const feed = await openWithReadRetries(() => openFeed(values, { chainId, trimSecret }, scope), retry)

  // Record what to keep before the tests, so that it is remembered even if they fail.
  const { origins } = values
  const deps = { storage: repository.first, log: task.log }
  const keep = await retry(() =>
    remembered('snapshotsWithRecords', { value: values.keep, origin: origins.keep }, deps),
  )
  const ageMs = await retry(() =>
    remembered('recordAgeMs', { value: values.retainAgeMs, origin: origins.retainAgeMs }, deps),
  )
  const mayTrim = await retry(() => rememberedTrim(values, deps))

  // Rely on the newest snapshot that has had a full check. Later snapshots may yet fail their check, and the
  // cluster would then have to recover from this one. If none has had it, take the newest, which is verified
  // below.
  const usable = await usableSnapshots(await repository.listAll(), feed)
  const [newest] = usable
  const checked = usable.find(isChecked) ?? newest

  // Test-restore that snapshot. A test reads the whole state, so skip it if three conditions hold: newer
  // snapshots exist, this one has passed the last test, and all of its files are still there.
  const last = await lastTestRestore(repository)
  const isTested =
    checked !== newest && last?.id === checked.id && blobsOf(checked).every(await repository.inventory())
  const verifyInPlace = async (error: Error): Promise<undefined> => {
    if (!isDiskShortage(error)) throw error

    // Verify the snapshot where it is stored instead. Trimming frees disk space, so it must not require space
    // for a copy.
    task.log.warn('no room for a test restore: verifying the snapshot in its repository', {
      reason: error.message,
    })
    await verifySnapshot(checked, task)
    return undefined
  }
  const restoreMs = isTested
    ? last.restoreMs
    : await testRestore(checked, values, { ...task, feed }).catch(verifyInPlace)
  await testCheckpoint(checked, { ...task, feed })

  // Record the test. Renew its time even if the test was skipped, because the next run is scheduled from that
  // time.
  if (restoreMs !== undefined) {
    const result: TestRestore = { id: checked.id, atMs: Date.now(), restoreMs }
    await retry(() => repository.first.put(TEST_RESTORE_KEY, utf8(JSON.stringify(result))))
    rememberRepository(repository.first, values.dataPath)
    if (!isTested)
      printLine(
        `restored and verified snapshot ${shortId(checked)} of block ${checked.block.number} (restored in ${formatDuration(restoreMs)})`,
      )
  }

  if (!mayTrim) return printLine('feed not trimmed because that was turned off: set snapshots.trim or --trim')

  // Check again that the snapshot can join the feed, because the tests may have taken hours.
  await usableSnapshots([checked], feed)

  // Trim up to the oldest position that a kept snapshot or `--retention-time` needs.
  const needs = [...usable.slice(0, keep), checked].map((one) => ({
    reason: `snapshot ${shortId(one)}`,
    position: one.position,
  }))
  needs.push({
    reason: '--retention-time',
    position: await positionAt(feed, Date.now() - ageMs),
  })
  const { reason, position: before } = needs.reduce((a, b) => (b.position < a.position ? b : a))

  // Before trimming, confirm that this process still holds the repository's lock, and that none of the
  // snapshot's files has been deleted.
  const previous = await feed.bounds()
  const { first } = await lock.confirm(
    () => blobsOf(checked),
    () => feed.trim(before),
  )
  printLine(
    `trimmed ${first - previous.first} records: the feed now starts at ${first}, and records from ${before} on are kept for ${reason}`,
  )
}

/**
 * Returns the snapshots from which both a replica and a master can join the feed, newest first.
 *
 * @throws Fault snapshot/none
 */
async function usableSnapshots(
  all: readonly Manifest[],
  feed: RecordLog,
): Promise<[Manifest, ...Manifest[]]> {
  const whyUnusable = await joinCheckFromRecords(feed, all)
  const [newest, ...older] = all.filter(
    (one) => one.checkpoint !== undefined && whyUnusable(one) === undefined,
  )
  if (newest !== undefined) return [newest, ...older]

  const cause = (all[0] && whyUnusable(all[0])) ?? 'it was created without --feed'
  throw new Fault(
    'snapshot/none',
    `feed not trimmed because the newest snapshot is not usable: ${cause}; create a new snapshot`,
  )
}

/**
 * Restores and verifies a snapshot in a scratch directory, and checks that a replica can follow the feed from it.
 *
 * @returns the duration of the restore alone, in milliseconds
 */
async function testRestore(
  snapshot: Manifest,
  values: Values,
  task: SnapshotTask & { readonly feed: RecordLog },
): Promise<number> {
  const { repository, clock, feed } = task
  await using scope = openScope('test restore')
  const dataPath = join(values.dataPath, 'retain-scratch')
  const kv = openScratch(dataPath, scope, floorOf('scratch', values))
  const base = openLocalChunks({ ...values, dataPath })

  const startedMs = clock.nowMs()
  const store = await restoreFully(snapshot, { trie: false }, { ...task, kv, base })
  const restoreMs = Math.ceil(clock.nowMs() - startedMs)

  await verifySnapshot(snapshot, { ...task, repository: base.withFallback(repository) }, snapshot.blocks)
  await applyTestRecords(store, feed, task)
  return restoreMs
}

/**
 * Checks that a master can follow the feed from the snapshot's checkpoint, which is a master's saved view of
 * the feed at that position.
 */
async function testCheckpoint(
  snapshot: Manifest,
  { repository, step, feed }: SnapshotTask & { readonly feed: RecordLog },
): Promise<void> {
  const from = decodeCheckpoint(await repository.get(snapshot.checkpoint as Blob))
  if (from === undefined)
    throw new Fault(
      'snapshot/schema',
      "the snapshot's master checkpoint was written by another release: create a new snapshot",
    )

  await replayAsMaster({ from, end: (await feed.bounds()).next }, { feed, step })
}

/** Applies the next records of the feed to a restored store. @throws Fault snapshot/unproven if the applier halts */
async function applyTestRecords(store: Store, feed: RecordLog, task: SnapshotTask): Promise<void> {
  const start = await prepareStore(store, undefined, feed, task.scope.signal)
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  const metrics = createApplierMetrics(createMeterRegistry())
  const applier = new Applier(
    { horizon: { kind: 'all' }, verify: 'digest' },
    { ...task, store, sharedStatus, metrics, log: silent, moved() {} },
    start,
  )

  const end = Math.min(start.position + TEST_RECORDS, (await feed.bounds()).next)
  for await (const record of recordsBetween(feed, start.position, end)) {
    await task.step('applying the feed', (record.position - start.position) / TEST_RECORDS)
    applier.apply([record])
  }

  const reason = applier.halted()
  if (reason !== undefined)
    throw new Fault('snapshot/unproven', `the restored store cannot follow the feed: ${reason}`)
}
