/**
 * The snapshot section of `drover status`: the newest snapshot, the last test restore, and whether new
 * members can still join the feed.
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
  const ago = (atMs: number): string => `${formatDuration(Date.now() - atMs)} ago`
  const joining =
    newest && feed !== undefined
      ? await collectFault(
          faults,
          openFeed({ ...values, feed }, newest, scope).then((log) => joiningText(found, log)),
        )
      : newest && 'add --feed to check whether new members can join from this snapshot'
  return [
    `snapshot   ${newest ? `${shortId(newest)} of block ${newest.block.number}, taken ${ago(newest.takenAtMs)}` : 'none'}`,
    `restored   ${testRestore ? `${shortId(testRestore)} in ${formatDuration(testRestore.restoreMs)}, tested ${ago(testRestore.atMs)}` : 'never tested: see drover snapshot retain'}`,
    ...(joining ? [`joining    ${joining}`] : []),
    ...faults.map(({ message }) => `  ${message}`),
  ]
}

async function joiningText(all: readonly Manifest[], feed: RecordLog): Promise<string> {
  const identity = await feed.identity()
  const { first } = await feed.bounds()
  if (first === 0) return 'new replicas and masters can join at any time: the feed has not been trimmed'
  const own = all.filter((one) => one.feed === identity && one.position >= first)
  const best = own.find(({ checkpoint }) => checkpoint) ?? own[0] ?? (all[0] as Manifest)
  const reason = (await joinCheckFromRecords(feed, [best]))(best)
  if (reason !== undefined) return `NO usable snapshot: ${reason}. Create a new one`
  const marginMs = best.takenAtMs - ((await writtenAtMs(feed, first)) ?? best.takenAtMs)
  const who = best.checkpoint ? 'new replicas and masters' : 'new replicas, but NO masters,'
  return `${who} can join from ${shortId(best)} until another ${formatDuration(marginMs)} of the feed is trimmed (drover snapshot retain never trims that far)`
}
