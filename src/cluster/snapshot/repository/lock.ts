/**
 * The lock on a repository, the storage that holds snapshots. A prune is the job that deletes the chunks that
 * no snapshot's manifest lists. The lock stops it from deleting those of a snapshot that is still being
 * written, and has no manifest yet.
 *
 * The prune and the writer each store a lock object first, and then list all lock objects, so at least one of
 * them sees the conflict and backs off. Lock ages are measured by the storage's clock alone.
 *
 * A writer needs the lock only when it publishes. If its lock has expired in the meantime, it keeps working,
 * takes a new lock at the end, and checks that no prune has deleted its chunks.
 */
import { toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Random } from '#base/io/random.ts'
import { openScope } from '#base/lib/scope.ts'
import type { ObjectStore } from '#base/io/storage/object-store.ts'
import { snapshotLimits } from '#cluster/snapshot/limits.ts'
import type { Blob } from '#store/chunks/chunk.ts'
import { collectFault, incompleteListing, type Repository } from './repository.ts'
import type { Retry } from './retry.ts'

const TTL_MS = snapshotLimits.snapshotLockTtlMs.value
const RENEW_EVERY_MS = TTL_MS / 12
/**
 * The owner of a lock gives it up as lost after this long without a renewal, well before another process may
 * remove it.
 */
const HELD_MS = 0.75 * TTL_MS
/** For each kind of lock, the names of the locks that it conflicts with. */
const EXCLUDES = { write: /^prune/, prune: /^(prune|write)/, create: /^create/, retain: /^retain/ }

/**
 * The scheduled jobs, each of which runs on one machine at a time. `create` takes a snapshot, and `retain`
 * deletes the feed's records that a snapshot has made unnecessary.
 */
export type Job = 'create' | 'retain'

export interface Lock extends AsyncDisposable {
  /**
   * Checks that the lock is still held. Call it before each step that needs the lock.
   * @throws Fault snapshot/busy if it may have expired at any time
   */
  check(): void
  /** Returns false if the lock may have expired at any time since it was acquired. */
  isHeld(): boolean
}

export interface WriteLock extends AsyncDisposable {
  /**
   * Makes sure that the lock is held, and that no prune has deleted any of the chunks in `needed`. Then runs
   * `commit`, the idempotent step that relies on them. After an outage, both are repeated.
   * @throws Fault snapshot/aborted if a chunk is missing, snapshot/busy, snapshot/storage
   */
  confirm<T>(needed: () => Iterable<Blob> | AsyncIterable<Blob>, commit: () => Promise<T>): Promise<T>
}

/**
 * Acquires a `write` lock for a job that may stall for longer than a lock lasts. It waits for a running prune.
 * @throws Fault snapshot/busy, snapshot/storage
 */
export async function lockForWriting(
  repository: Repository,
  deps: { readonly clock: Clock; readonly random: Random; readonly retry: Retry; readonly log: Logger },
): Promise<WriteLock> {
  let lock = await deps.retry(() => lockRepository(repository.first, 'write', deps), 'snapshot/busy')
  let hasExpired = false

  return {
    [Symbol.asyncDispose]: () => lock[Symbol.asyncDispose](),
    confirm: (needed, commit) =>
      deps.retry(async () => {
        if (!lock.isHeld()) {
          if (!hasExpired) deps.log.warn('repository lock was not renewed in time: taking a new one')
          hasExpired = true
          // Take a lock with a new name, because another process may be about to delete the expired one.
          const expired = lock
          lock = await lockRepository(repository.first, 'write', deps)
          await expired[Symbol.asyncDispose]()
        }
        if (!hasExpired) return commit()

        // A prune may have run while there was no lock, so check that the chunks still exist.
        const isStored = await repository.inventory()
        for await (const blob of needed())
          if (!isStored(blob))
            throw new Fault(
              'snapshot/aborted',
              `chunk ${blob.hash} was deleted after the lock on ${repository.first.address} had expired: try again`,
            )

        lock.check()
        return commit()
      }),
  }
}

/**
 * Acquires the repository lock and renews it until it is disposed. A `prune` lock conflicts with `prune` and
 * `write` locks, and a job's lock conflicts only with other locks of that job.
 * @throws Fault snapshot/busy, snapshot/storage
 */
export async function lockRepository(
  objects: ObjectStore,
  kind: 'write' | 'prune' | Job,
  { clock, random }: { readonly clock: Clock; readonly random: Random },
): Promise<Lock> {
  const own = `${kind}-${toHex(random.bytes(8)).slice(2)}`
  let renewedMs = clock.nowMs()
  const isHeld = (): boolean => clock.nowMs() - renewedMs < HELD_MS
  const renew = async (): Promise<void> => {
    const startedMs = clock.nowMs()
    await objects.put(`locks/${own}`, Uint8Array.of(1))
    // A late renewal does not revive the lock, because a prune may have run in the meantime.
    if (isHeld()) renewedMs = Math.max(renewedMs, startedMs)
  }

  const scope = openScope('lock')
  const release = async (): Promise<void> => {
    await scope.close()
    await collectFault([], objects.remove(`locks/${own}`)) // if this fails, the lock expires
  }

  await renew()
  const conflict = await findConflictingLock(objects, own, kind).catch(async (error: unknown) => {
    await release()
    throw error
  })
  if (conflict !== undefined) {
    await release()
    throw new Fault(
      'snapshot/busy',
      `${objects.address} is locked by ${conflict}: try again later. The lock of a killed command expires after ${TTL_MS / 1_000} s`,
    )
  }

  scope.spawn('renew', async (signal) => {
    for (;;) {
      await clock.sleep(RENEW_EVERY_MS, signal)
      // Renew in a task of its own, so that one hanging write cannot delay the next and make the lock expire.
      scope.spawn('renew once', () => collectFault([], renew()))
    }
  })

  return {
    [Symbol.asyncDispose]: release,
    isHeld,
    check() {
      if (!isHeld())
        throw new Fault('snapshot/busy', `lock on ${objects.address} was not renewed in time: try again`)
    },
  }
}

/**
 * Returns the name of a live lock that conflicts with the lock `own`, if any. Removes expired locks on the way.
 * @throws Fault snapshot/storage if the listing lacks `own`, because it may then lack other locks too
 */
async function findConflictingLock(
  objects: ObjectStore,
  own: string,
  kind: keyof typeof EXCLUDES,
): Promise<string | undefined> {
  const locks = await objects.list('locks')
  // Take the current time from the lock that was just written, so that only the storage's clock matters.
  const nowMs = locks.find(({ file }) => file === own)?.writtenAtMs
  if (nowMs === undefined) throw incompleteListing(objects, `locks/${own}`)

  for (const { file, writtenAtMs } of locks) {
    if (nowMs - writtenAtMs > TTL_MS) await objects.remove(`locks/${file}`)
    else if (file !== own && EXCLUDES[kind].test(file)) return file
  }
  return undefined
}
