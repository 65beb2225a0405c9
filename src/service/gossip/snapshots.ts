/**
 * Announces through gossip which snapshots a member can serve, and keeps that list up to date. The member
 * keeps them in a *repository*, a directory of chunks and *manifests*. A manifest lists the chunks of one
 * snapshot.
 */
import type { Runtime } from '#service/runtime/runtime.ts'
import { waitForTick } from '#base/io/ticks.ts'
import type { Member } from '#cluster/gossip/member.ts'
import { collectFault, type Repository } from '#cluster/snapshot/repository/repository.ts'
import { type SnapshotOffer, OFFERS_MAX } from '#cluster/gossip/codec/facts.ts'

const POLL_INTERVAL_MS = 1_000

/**
 * Polls the repository in the background and announces the newest snapshot of each generation.
 *
 * @param isComplete returns false while chunks of the repository's snapshots are missing; nothing is
 *   announced then
 */
export function offerSnapshots(
  { repository, isComplete }: { readonly repository: Repository; readonly isComplete: () => boolean },
  member: Pick<Member, 'announce'>,
  { clock, scope }: Pick<Runtime, 'clock' | 'scope'>,
): void {
  scope.spawn('offer snapshots', async (signal) => {
    // A manifest can be megabytes in size, so read the manifests only when their listing differs from this one.
    let offeredListing: string | undefined = ''

    for (; ; await waitForTick(clock, POLL_INTERVAL_MS, signal)) {
      const files = isComplete() ? await collectFault([], repository.first.list('manifests')) : undefined
      const listing = (files ?? []).map(({ file, writtenAtMs }) => `${file} ${writtenAtMs}`).join()
      if (listing === offeredListing) continue

      // The repository lists its snapshots newest first.
      const { found = [], faults = [] } = files === undefined ? {} : await repository.list()
      const newest = new Map<number, SnapshotOffer>()
      for (const { generation, block } of found)
        if (!newest.has(generation)) newest.set(generation, { generation, block: block.number })

      signal.throwIfAborted()
      member.announce({ snapshots: newest.size > 0 ? [...newest.values()].slice(0, OFFERS_MAX) : undefined })

      // After a storage error, read the manifests again at the next poll.
      offeredListing = faults.some(({ code }) => code === 'snapshot/storage') ? undefined : listing
    }
  })
}
