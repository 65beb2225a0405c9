/**
 * The snapshot section of `drover status`: the newest snapshot, the last time that `drover snapshot retain`
 * restored one as a test, and whether new members can still join the feed.
 */
import type { FeedSettings } from '#service/runtime/feed.ts'
import { openRepository, type LocationSettings } from '#service/snapshot/locations.ts'
import { formatDuration } from '#service/snapshot/progress.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { openScope } from '#base/lib/scope.ts'
import { joinCheckFromRecords, writtenAtMs } from '#cluster/snapshot/repository/feed-coverage.ts'
import { collectFault } from '#cluster/snapshot/repository/repository.ts'
import type { Manifest } from '#store/chunks/manifest.ts'
import { openFeed, shortId } from '#service/snapshot/task.ts'
import { lastTestRestore } from '#service/snapshot/test-restore.ts'

/**
 * Renders the snapshot section as lines of text. With a feed, it also checks who can join from a snapshot.
 */
export async function snapshotStatusLines(
  values: LocationSettings & FeedSettings & { readonly feed: string | undefined },
): Promise<string[]> {
  await using scope = openScope('status')
  const repository = await openRepository(values, scope.signal)
  const { found, faults } = await repository.list()
  const testRestore = await lastTestRestore(repository)
  const [newest] = found
  const { feed } = values

  let joining: string | undefined
  if (newest && feed !== undefined) {
    const checking = openFeed({ ...values, feed }, newest, scope).then((log) => joiningText(found, log))
    joining = await collectFault(faults, checking)
  } else if (newest) {
    joining = 'add --feed to check whether new members can join from this snapshot'
  }

  const ago = (atMs: number): string => `${formatDuration(Date.now() - atMs)} ago`
  const snapshot = newest
    ? `${shortId(newest)} of block ${newest.block.number}, taken ${ago(newest.takenAtMs)}`
    : 'none'
  const restored = testRestore
    ? `${shortId(testRestore)} in ${formatDuration(testRestore.restoreMs)}, tested ${ago(testRestore.atMs)}`
    : 'never tested: see drover snapshot retain'

  return [
    `snapshot   ${snapshot}`,
    `restored   ${restored}`,
    ...(joining ? [`joining    ${joining}`] : []),
    ...faults.map(({ message }) => `  ${message}`),
  ]
}

/** Describes whether new replicas and masters can join the feed from one of the snapshots, which are newest first. */
async function joiningText(all: readonly Manifest[], feed: RecordLog): Promise<string> {
  const identity = await feed.identity()
  const { first } = await feed.bounds()
  if (first === 0) return 'new replicas and masters can join at any time: the feed has not been trimmed'

  // Prefer a snapshot whose position the feed has not trimmed yet. Among those, prefer one with a checkpoint:
  // a master's summary of the feed up to that position, without which a new master cannot start there.
  const covered = all.filter((one) => one.feed === identity && one.position >= first)
  const best = covered.find(({ checkpoint }) => checkpoint) ?? covered[0] ?? (all[0] as Manifest)
  const whyUnusable = await joinCheckFromRecords(feed, [best])
  const reason = whyUnusable(best)
  if (reason !== undefined) return `NO usable snapshot: ${reason}. Create a new one`

  // The margin is the time between the feed's oldest record and the snapshot.
  const marginMs = best.takenAtMs - ((await writtenAtMs(feed, first)) ?? best.takenAtMs)
  const who = best.checkpoint ? 'new replicas and masters' : 'new replicas, but NO masters,'
  return `${who} can join from ${shortId(best)} until another ${formatDuration(marginMs)} of the feed is trimmed (drover snapshot retain never trims that far)`
}
